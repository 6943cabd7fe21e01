// The methods that Web IDL derives from the entries of a list of names and values.

class Pairs {
  forEach(callback, self) {
    for (const [name, value] of this) callback.call(self, value, name, this)
  }
  keys() {
    return this.entries().map((pair) => pair[0])
  }
  values() {
    return this.entries().map((pair) => pair[1])
  }
  [Symbol.iterator]() {
    return this.entries()
  }
}

const { constructor, ...methods } = Object.getOwnPropertyDescriptors(Pairs.prototype)
return { makeIterable: ({ prototype }) => Object.defineProperties(prototype, methods) }
