module.exports = Object.create(console)
