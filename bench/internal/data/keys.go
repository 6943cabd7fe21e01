package data

import (
	"fmt"
	"math"
	"math/rand/v2"
)

// Zipf generates numbers with a Zipfian distribution, in which rank k has a probability
// proportional to 1/(k+1)^theta. Ranks are scattered over the range so that hot keys are not
// adjacent.
//
// The Zipf type in math/rand does not support exponents below 1, but key-value benchmarks
// conventionally use 0.99. The algorithm is from Gray et al., "Quickly Generating Billion-Record
// Synthetic Databases" (1994).
type Zipf struct {
	count                   uint64
	theta, alpha, zeta, eta float64
}

// Theta is the exponent used by the Zipfian workloads.
const Theta = 0.99

// NewZipf returns a distribution over [0, n). Construction takes O(n) time, and sampling takes
// constant time. The distribution is safe for concurrent use if each goroutine uses its own random
// source.
func NewZipf(n uint64, theta float64) (*Zipf, error) {
	switch {
	case n < 2:
		return nil, fmt.Errorf("value count of Zipf distribution must be at least 2 (got %d)", n)
	case theta <= 0 || theta >= 1:
		return nil, fmt.Errorf("exponent of Zipf distribution must be greater than 0 and less than 1 (got %g)", theta)
	}
	z := &Zipf{count: n, theta: theta, alpha: 1 / (1 - theta)}
	for i := uint64(1); i <= n; i++ {
		z.zeta += 1 / math.Pow(float64(i), theta)
	}
	zeta2 := 1 + math.Pow(0.5, theta)
	z.eta = (1 - math.Pow(2/float64(n), 1-theta)) / (1 - zeta2/z.zeta)
	return z, nil
}

// Rank returns a random rank. Rank 0 is the most frequent.
func (z *Zipf) Rank(rng *rand.Rand) uint64 {
	u := rng.Float64()
	uz := u * z.zeta
	switch {
	case uz < 1:
		return 0
	case uz < 1+math.Pow(0.5, z.theta):
		return 1
	}
	return min(z.count-1, uint64(float64(z.count)*math.Pow(z.eta*u-z.eta+1, z.alpha)))
}

// Next returns a random key, computed by hashing a random rank. Two ranks may map to the same key.
func (z *Zipf) Next(rng *rand.Rand) uint64 {
	return scatter(z.Rank(rng)) % z.count
}

// scatter is the splitmix64 finalizer, a pseudorandom bijection.
func scatter(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
