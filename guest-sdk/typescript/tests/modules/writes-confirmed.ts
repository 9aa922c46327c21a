// As writes.ts, but the author has confirmed the numbers of the invoices.

import { defineModule } from "quorate";
import { parts } from "./writes.ts";

export default defineModule({ ...parts, perPartition: ["numbers invoices"] });
