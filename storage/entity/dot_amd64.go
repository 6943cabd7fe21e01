package entity

import "golang.org/x/sys/cpu"

// dotBlock is the number of elements that dotAVX2 processes in one step.
const dotBlock = 32

// dotAVX2 returns the dot product of n signed bytes. n must be a positive multiple of dotBlock.
//
//go:noescape
func dotAVX2(a, b *byte, n int) int32

// dot returns the dot product of two lists of signed bytes that have the same length.
func dot(a, b []byte) int32 {
	n := len(a) - len(a)%dotBlock
	if n == 0 || !cpu.X86.HasAVX2 {
		return portableDot(a, b)
	}
	return dotAVX2(&a[0], &b[:n][0], n) + portableDot(a[n:], b[n:])
}
