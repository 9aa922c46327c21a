// The cases of one run. tests/cluster/typescript/changes.rs replaces this file in its copy.

export const FIRST_SEED = 0;
export const CASES = 150;
