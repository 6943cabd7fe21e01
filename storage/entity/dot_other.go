//go:build !amd64

package entity

// dot returns the dot product of two lists of signed bytes that have the same length.
func dot(a, b []byte) int32 { return portableDot(a, b) }
