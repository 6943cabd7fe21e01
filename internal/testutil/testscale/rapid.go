package testscale

import (
	"flag"
	"os"
)

// ReduceRapidChecks lowers the number of cases per property test from 100 to 20 in the default test
// suite. Call it from TestMain. The -rapid.checks flag and RAPID_CHECKS still take precedence.
func ReduceRapidChecks() {
	if !Full && !flag.Parsed() && os.Getenv("RAPID_CHECKS") == "" {
		// Ignore the error: flag.Set fails only if the test binary does not import package rapid,
		// in which case there is nothing to configure.
		_ = flag.Set("rapid.checks", "20")
	}
}
