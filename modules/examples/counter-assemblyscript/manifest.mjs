// A transform for the AssemblyScript compiler. It adds the manifest, from which a node learns the name and
// the versions of the module.
const manifest = { name: "counter", version: "0.1.0", abi: 1, "state-version": 1, codec: "json" };

export default {
  afterCompile(module) {
    module.addCustomSection("quorate_manifest", new TextEncoder().encode(JSON.stringify(manifest)));
  },
};
