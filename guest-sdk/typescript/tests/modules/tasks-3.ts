// A module for ../long-work.test.ts, which moves the commands of tasks-2 to a map. The argument selects the method.

import { defineModule, map, query, t, table } from "quorate";

const OldTask = t.object({ team: t.string(), command: t.string() });
const tasks = table("tasks", t.uint(), t.object({ team: t.string() })).version(2);
const commands = map("commands", t.uint(), t.string());

export default defineModule({
  stateVersion: 3,
  queries: {
    commands: query({ returns: t.array(t.string()), handler: (cx) => commands.values(cx).toArray() }),
  },
  migrateFrom: {
    2(cx, { argument }) {
      const split = ({ team, command }: { team: string; command: string }, id: number) => {
        commands.set(cx, id, command);
        return { team };
      };
      if (argument === "") {
        tasks.migrate(cx, OldTask, split);
        return;
      }
      const old =
        argument === "map" ? map("tasks", t.uint(), OldTask) : table("tasks", t.uint(), OldTask).version(2);
      old.migrateEach(cx, (task, id) => tasks.set(cx, id, split(task, id)));
    },
  },
});
