package testscale

import (
	"flag"
	"os"
	"strings"
)

// SlowList is the file that names a package's slow tests, one per line.
const SlowList = "testdata/slow.txt"

// OmitSlowTests excludes the tests in [SlowList] from the default test suite. "make slow" runs them
// for every change. It has no effect under the e2e tag, or if the -run or -skip flag is set. Call
// it from TestMain after any other function that sets flags. It panics if the file is unreadable.
func OmitSlowTests() {
	flag.Parse()
	run, skip := flag.Lookup("test.run").Value, flag.Lookup("test.skip").Value
	if Full || run.String() != "" || skip.String() != "" {
		return
	}
	names, err := os.ReadFile(SlowList)
	if err == nil {
		err = skip.Set("^(" + strings.Join(strings.Fields(string(names)), "|") + ")$")
	}
	if err != nil {
		panic(err)
	}
}
