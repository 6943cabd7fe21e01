//go:build e2e

package testscale

// Full reports whether tests run at full size.
const Full = true
