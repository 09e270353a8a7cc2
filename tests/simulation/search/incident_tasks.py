"""Declares the handlers of incidents, and sends their alerts."""

import asyncio

from tests.simulation.search.incidents import GAVE_UP, OUTLIVED, OVERTIME_S


class IncidentTasks:
    def __init__(self, mesh):
        self.mesh = mesh
        self.drawn = mesh.program.incidents

    def declare(self, agent, world):
        mesh, drawn = self.mesh, self.drawn

        @agent.task("incident", conversation=lambda alert: "db", deadline=drawn.deadline_s)
        async def incident(ctx, first):
            await world.alive()
            mesh.holder = world.name
            mesh.holders[first].append(world.process.pid)
            mesh.note(f"{world.name} begins {first}")
            pager = await ctx.spawn("pager", None)  # if the deadline spares it, the trial never ends
            alerts = [first]
            slept_s = 0.0
            while slept_s <= (drawn.deadline_s + OVERTIME_S if drawn.deadline_s else 0.0):
                if drawn.takes_queued:
                    alerts += await ctx.take_messages()
                event, alert = await ctx.first(
                    alert=ctx.next_message(), resolved=ctx.wait_for("resolved"), quiet=ctx.sleep(drawn.quiet_s)
                )
                if event == "resolved":
                    break
                if event == "quiet":
                    slept_s += drawn.quiet_s
                    continue
                alerts.append(alert)
                if drawn.posts_each:
                    await ctx.post("feed", f"seen:{alert}")
            await ctx.signal(pager, "stop")
            return OUTLIVED if drawn.deadline_s and event != "resolved" else alerts

        @agent.task("pager")
        async def pager(ctx, _):
            await ctx.wait_for("stop")

        @agent.on_failure("incident")
        async def give_up(ctx, failure):
            await world.alive()
            await ctx.post("feed", ":".join([GAVE_UP, failure.cause, *failure.messages]))

    async def run(self):
        if self.drawn is None:
            return
        mesh, drawn = self.mesh, self.drawn
        for key, pause_s in zip(drawn.keys, drawn.pauses_s, strict=True):
            await asyncio.sleep(pause_s)
            mesh.evidence.submitted_at[key] = mesh.loop.time()
            await mesh.users.send_task("incident", key)
            if key == drawn.keys[0] and drawn.resolved_after_s is not None:
                mesh.in_background(mesh.users.send_signal(f"incident/{key}", "resolved", drawn.resolved_after_s))
        for key in drawn.keys:
            await mesh.users.until_told(key)
