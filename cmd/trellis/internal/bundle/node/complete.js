// Adds the constants of a built-in module to its implementation, and a function that throws for each
// function that the implementation lacks. Such a function can also be imported and extended.
module.exports = (moduleName, exports, { functions, values }) => {
  for (const [name, value] of Object.entries(values)) exports[name] ??= value
  for (const name of functions) {
    if (name in exports) continue
    exports[name] = function () {
      const message = `${moduleName}.${name} is not available in functions; use a web API, or a package that supports edge runtimes`
      throw Object.assign(new Error(message), { code: 'ERR_METHOD_NOT_IMPLEMENTED' })
    }
  }
  return exports
}
