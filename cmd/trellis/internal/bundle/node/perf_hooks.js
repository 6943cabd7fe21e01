exports.performance = performance
