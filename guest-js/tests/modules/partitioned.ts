export { default } from "../../templates/partitioned/src/module.ts";
