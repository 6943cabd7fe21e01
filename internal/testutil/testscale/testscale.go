// Package testscale selects the size of randomized and data-heavy tests.
//
// "go test" runs such tests with a few seeds and little data. With the build tag e2e, which
// "make e2e" and ".ci/run full" set, the same tests run at full size.
package testscale

// Pick returns its first argument in the default test suite, and its second if the e2e build tag is
// set.
func Pick[T any](small, full T) T {
	if Full {
		return full
	}
	return small
}
