package workload

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/trellisdb/trellis/bench/internal/data"
	"github.com/trellisdb/trellis/bench/internal/load"
)

// Mix is a custom workload, defined as a weighted combination of the built-in workloads.
type Mix struct {
	Name    string           `yaml:"-"`
	Weights map[Kind]float64 `yaml:"mix"`   // relative frequency of each workload
	Keys    string           `yaml:"keys"`  // key distribution: "uniform" (the default) or "zipfian"
	Bytes   int              `yaml:"bytes"` // size of created entities, in bytes; 0 means data.EntityBytes
	Rate    float64          `yaml:"rate"`  // requests per second; 0 means that each connection sends requests back to back
}

const (
	uniform  = "uniform"
	zipfian  = "zipfian"
	maxBytes = 1 << 20
)

// ReadMixes reads custom workloads from a YAML file that maps workload names to their definitions.
func ReadMixes(file string) ([]Mix, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("read workloads: %w", err)
	}
	mixes, err := parseMixes(text)
	if err != nil {
		return nil, fmt.Errorf("parse workload file %s: %w", file, err)
	}
	return mixes, nil
}

func parseMixes(text []byte) ([]Mix, error) {
	var named map[string]Mix
	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	if err := d.Decode(&named); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if len(named) == 0 {
		return nil, errors.New("no workloads defined")
	}
	var all []Mix
	for _, name := range slices.Sorted(maps.Keys(named)) {
		m := named[name]
		m.Name = name
		m.Keys = cmp.Or(m.Keys, uniform)
		m.Bytes = cmp.Or(m.Bytes, data.EntityBytes)
		if err := m.validate(); err != nil {
			return nil, fmt.Errorf("invalid workload %s: %w", name, err)
		}
		all = append(all, m)
	}
	return all, nil
}

func (m *Mix) validate() error {
	sum := 0.0
	for kind, weight := range m.Weights {
		if _, err := ParseKind(string(kind)); err != nil {
			return err
		}
		switch {
		case kind == Mixed || kind == GetIDStale:
			return fmt.Errorf("invalid mix operation %q: must be get-id, get-name, list, update or create", kind)
		case !(weight > 0):
			return fmt.Errorf("weight of mix operation %s must be positive (got %g)", kind, weight)
		}
		sum += weight
	}
	switch {
	case sum == 0:
		return errors.New("operation mix must not be empty")
	case m.Keys != uniform && m.Keys != zipfian:
		return fmt.Errorf("invalid key distribution %q: must be %s or %s", m.Keys, uniform, zipfian)
	case m.Bytes < data.EntityBytes || m.Bytes > maxBytes:
		return fmt.Errorf("invalid entity size %d: must be between %d and %d bytes", m.Bytes, data.EntityBytes, maxBytes)
	case m.Rate < 0:
		return fmt.Errorf("rate must not be negative (got %g)", m.Rate)
	}
	return nil
}

// MixWorker returns a worker for a custom workload. Its list requests fetch only the first page.
func (s *Set) MixWorker(m *Mix, connection int) load.Worker {
	key := s.uniformKey
	if m.Keys == zipfian {
		key = s.zipf.Next
	}
	var generators []func(*rand.Rand) requestSpec
	var cumulative []float64
	sum := 0.0
	for _, kind := range Kinds() {
		if weight := m.Weights[kind]; weight > 0 {
			sum += weight
			generators, cumulative = append(generators, s.generator(kind, key, m.Bytes)), append(cumulative, sum)
		}
	}
	return s.newWorker(shape{generate: func(rng *rand.Rand) requestSpec {
		at := rng.Float64() * sum
		return generators[slices.IndexFunc(cumulative, func(to float64) bool { return at < to })](rng)
	}}, s.target.Addr, connection)
}
