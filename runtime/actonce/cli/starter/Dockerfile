# One image for the replicas, the backend and the shop, with the built page in it.

FROM node:26-slim AS page
WORKDIR /web
COPY web/package.json web/package-lock.json ./
RUN npm ci --no-audit --no-fund
COPY web ./
RUN npm run build

FROM python:3.15-slim
# A new volume takes its owner from the folder that it covers.
RUN useradd --uid 10001 --user-group --home-dir /var/lib/actonce --create-home app \
    && install -d -o app -g app /var/lib/orders /var/lib/replicas/a /var/lib/replicas/b /var/lib/replicas/c
WORKDIR /srv

# The libraries come before the code, so that an edit of the code does not install them again.
COPY pyproject.toml constraints.txt uv.lock* ./
COPY vendor vendor
RUN mkdir app && touch app/__init__.py \
    && if [ -f uv.lock ]; then \
        pip install --no-cache-dir uv \
        && uv export --no-cache --quiet --locked --no-hashes --no-emit-local --output-file constraints.txt; \
    fi \
    && pip install --no-cache-dir --constraint constraints.txt --editable .

COPY app app
# The sample shop may be deleted, and some builders refuse a COPY that finds no file.
COPY pyproject.toml shop.py* ./
COPY --from=page /web/dist web/dist
RUN chmod -R a+rX .

USER 10001:10001
ENV ACTONCE_AGENT=app.bot:agent
ENV ACTONCE_DATA=/var/lib/actonce/data
ENV ACTONCE_LISTEN=0.0.0.0:7420
ENV PYTHONUNBUFFERED=1
CMD ["actonce", "run"]
