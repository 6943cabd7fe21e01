for (const name of Object.getOwnPropertyNames(globalThis))
  if (/Stream|QueuingStrategy/.test(name)) exports[name] = globalThis[name]
