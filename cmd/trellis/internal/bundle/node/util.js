const util = require('./generated/util.js')

util.inspect.custom = Symbol.for('nodejs.util.inspect.custom')

// The package has a private symbol instead of the one that Node.js registers.
const { promisify } = util
const custom = Symbol.for('nodejs.util.promisify.custom')
util.promisify = Object.assign((original) => original?.[custom] ?? promisify(original), { custom })

util.isDeepStrictEqual = (a, b) => {
  try {
    require('node:assert').deepStrictEqual(a, b)
    return true
  } catch (error) {
    if (error.code !== 'ERR_ASSERTION') throw error
    return false
  }
}

module.exports = Object.assign(util, { TextEncoder, TextDecoder })
