# Build from the root of the checkout: docker build -f runtime/deploy/Dockerfile -t actonce-bot:0.1 .
FROM python:3.15-slim

# The extras are the clients of the tie-breakers. That of etcd needs none.
RUN --mount=type=bind,target=/source \
    pip install --no-cache-dir --constraint /source/constraints.txt "/source[nats,postgres]"

# A new named volume takes its owner from this folder.
RUN useradd --uid 10001 --user-group --home-dir /var/lib/actonce --create-home actonce

# Your agent, and whatever else it needs.
COPY runtime/deploy/bot.py /app/bot.py

USER 10001:10001
WORKDIR /var/lib/actonce
ENV ACTONCE_AGENT=/app/bot.py:agent
ENV ACTONCE_DATA=/var/lib/actonce/data
ENV ACTONCE_LISTEN=0.0.0.0:7420
ENV ACTONCE_SLOTS=auto
ENV PYTHONUNBUFFERED=1
EXPOSE 7420
ENTRYPOINT ["actonce"]
CMD ["run"]
