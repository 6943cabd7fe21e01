package entity

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

func TestDotEqualsPlainSum(t *testing.T) {
	random := make([]byte, 2*MaxDimensions)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random)
	extreme := bytes.Repeat([]byte{0x80}, 2*MaxDimensions)
	for _, data := range [][]byte{random, extreme} {
		for _, n := range []int{0, 2, 31, 32, 33, 63, 64, 100, 384, 1537, MaxDimensions} {
			a, b := data[1:1+n], data[len(data)-n:]
			var want int32
			for i := range a {
				want += int32(int8(a[i])) * int32(int8(b[i]))
			}
			if got, portable := dot(a, b), portableDot(a, b); got != want || portable != want {
				t.Errorf("%d elements: got %d, and %d from the portable code, want %d", n, got, portable, want)
			}
		}
	}
}
