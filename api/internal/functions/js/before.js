import { respond } from 'trellis:core'

// Like keys.Fold in the server, which maps each letter to one letter regardless of its context.
const fold = (name) =>
  name
    .replace(/\u0130/g, 'i')
    .replace(/\u03a3/g, '\u03c3')
    .toLowerCase()

// The server ignores the case of top-level property names, so a hook that checks entity.approved
// must also see "Approved". Accessing a property renames it to the hook's spelling.
function ignoreCase(entity) {
  let spellings // by folded name
  const trap = (operation) => (target, name) => {
    if (typeof name === 'string' && !(name in target)) {
      spellings ??= new Map(Object.keys(target).map((key) => [fold(key), key]))
      const spelling = spellings.get(fold(name))
      if (spelling !== undefined && spelling in target) {
        target[name] = target[spelling]
        delete target[spelling]
        spellings.set(fold(name), name)
      }
    }
    return operation(target, name)
  }
  return new Proxy(entity, {
    get: trap(Reflect.get),
    has: trap(Reflect.has),
    deleteProperty: trap(Reflect.deleteProperty),
    getOwnPropertyDescriptor: trap(Reflect.getOwnPropertyDescriptor),
  })
}

// The result is a list of at most one replacement, so that the host can tell null from nothing.
export default (hook) =>
  respond(async (caller, change) => {
    change.entity &&= ignoreCase(change.entity)
    change.former &&= ignoreCase(change.former)
    const replacement = await hook({ ...change, ...caller })
    return replacement === undefined ? [] : [replacement]
  })
