# The sample shop. Compose adds this file to compose.yaml for as long as it exists.

x-customer: &customer
  environment:
    SHOP_URL: http://shop:8000

services:
  a: *customer
  b: *customer
  c: *customer

  # It needs neither the secret nor the model's key.
  shop:
    build: .
    command: [uvicorn, "shop:app", --host=0.0.0.0, --port=8000]
    environment:
      SHOP_DATABASE: /var/lib/orders/shop.db
    volumes: ["orders:/var/lib/orders"]
    cap_drop: [ALL]
    init: true
    restart: unless-stopped
    healthcheck:
      test: [CMD, python, -c, "import httpx; httpx.get('http://127.0.0.1:8000/health').raise_for_status()"]
      interval: 10s
      timeout: 10s
      start_period: 1m

volumes:
  orders:
