exports.promises = require('node:fs/promises')
