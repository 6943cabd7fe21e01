exports.promises = require('node:dns/promises')
