module.exports = require('./http-client.js')('https:', 443)
