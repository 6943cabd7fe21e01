exports.isatty = () => false
