// Only the values that packages put into a User-Agent header or use to format text.
const process = require('node:process')

module.exports = {
  EOL: '\n',
  arch: () => process.arch,
  endianness: () => 'LE',
  platform: () => process.platform,
  release: () => '0.0.0',
  type: () => 'Trellis',
}
