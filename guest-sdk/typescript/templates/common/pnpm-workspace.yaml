# esbuild works without its install script. "allowScripts" in package.json tells npm the same.
allowBuilds:
  esbuild: false
