from openai import AsyncOpenAI
from openai.types.chat import ChatCompletion
from pydantic import BaseModel

from concierge import model_service

client = AsyncOpenAI(base_url="http://model.invalid/v1", api_key="none", http_client=model_service.http_client)


class Stay(BaseModel):
    room: str
    nights: int
    wish: str


async def complete(client: AsyncOpenAI, model: str, messages: list[dict]) -> ChatCompletion:
    return await client.chat.completions.create(model=model, messages=messages, temperature=0.2)
