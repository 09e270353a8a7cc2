import attrs
from openai import AsyncOpenAI
from openai.types.chat import ChatCompletion

from payables import model_service, settings

client = AsyncOpenAI(base_url="http://model.invalid/v1", api_key="none", http_client=model_service.http_client)


@attrs.define
class Usage:
    tokens: int = 0


async def complete(messages: list, tools: list[dict], usage: Usage) -> ChatCompletion:
    completion = await client.chat.completions.create(model=settings.MODEL, messages=messages, tools=tools)
    usage.tokens += completion.usage.total_tokens
    return completion
