from actonce import Agent, CallableSink, Context
from concierge import llm, models, outside, pricing, prompts, services, settings

models.set_up()

agent = Agent("concierge")
agent.sink("mail", CallableSink(outside.publish))
agent.sink("crm", CallableSink(outside.publish))
agent.chat("reply")


@agent.task("reply", conversation=lambda message: message["chat"], **settings.TASK_OPTIONS)
async def reply(ctx: Context, message: dict) -> str:
    guest = message["chat"]
    history = ctx.conversation.list("history")
    history.append({"role": "user", "content": message["text"]})
    messages = [{"role": "system", "content": prompts.SYSTEM}, *history.last(20)]
    completion = await ctx.step("model", llm.complete, llm.client, settings.MODEL, messages)
    stay = llm.Stay.model_validate_json(completion.choices[0].message.content)
    extras = pricing.Extras()
    if stay.wish:
        await ctx.step("extras", extras.add, stay.wish)
        await ctx.step("wish", models.save_wish, models.Wish(guest=guest, text=stay.wish))
    offer = await ctx.step("room", models.find_room, stay.room)
    await ctx.effect("hold", services.hold_room, guest, offer.room, 30)
    price = pricing.total(offer.rate, stay.nights) + extras.amount

    ctx.emit(f"The {offer.room} is free. ")
    ctx.emit({"type": "approval", "question": f"Book the {offer.room} for {stay.nights} nights at {price} euros?"})
    if await ctx.wait_for("approval", timeout="1d") is True:
        await ctx.effect("charge", services.charge, guest, offer.room, stay.nights, price)
        await ctx.post("mail", {"template": "confirmation", "ref": guest, "text": f"{offer.room}: {price} euros"})
        answer = f"Booked, for {price} euros."
    else:
        answer = "I have not booked it."
    history.append({"role": "assistant", "content": answer})
    return answer
