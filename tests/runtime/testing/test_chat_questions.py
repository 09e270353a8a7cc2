"""A chat's questions on the harness's clock, which stands still between an answer and the next question."""

from tests.agents import new_agent

from actonce.testing import Harness


def test_a_question_is_not_taken_for_a_replayed_one_of_the_same_millisecond():
    agent = new_agent("shop")
    agent.chat("reply")

    @agent.task("reply", conversation=lambda message: message["chat"])
    async def reply(ctx, message):
        answers = []
        for item in ("tea", "coffee", "cake"):
            ctx.emit({"type": "approval", "question": f"Buy {item}?"})
            answers.append(await ctx.wait_for("approval"))
        return answers

    with Harness(agent, strict=True) as bot:
        turn = bot.submit("reply", {"chat": "ada", "text": "all three"})
        for answer in (True, False, True):
            turn.signal("approval", answer, question=turn.question())
        assert turn.result() == [True, False, True]
