package workload

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"

	"github.com/trellisdb/trellis/bench/internal/data"
)

// Kind identifies a built-in workload.
type Kind string

// Built-in workloads.
const (
	Create  Kind = "create"
	GetID   Kind = "get-id"
	GetName Kind = "get-name"
	Update  Kind = "update"
	List    Kind = "list"
	Mixed   Kind = "mixed"

	// GetIDStale is like GetID, but allows the node to serve the read from its local replica.
	GetIDStale Kind = "get-id-stale"
)

// MixedReads is the fraction of reads in the mixed workload.
const MixedReads = 0.8

// Kinds returns the default workloads in execution order. Workloads that write come last.
func Kinds() []Kind { return []Kind{GetID, GetName, List, Mixed, Update, Create} }

// ClusterKinds returns the workloads that show the costs and benefits of replication, in execution
// order.
func ClusterKinds() []Kind { return []Kind{GetID, GetIDStale, Update, Create} }

// ParseKind returns the workload with the given name, or an error if the name is unknown.
func ParseKind(name string) (Kind, error) {
	all := append(Kinds(), GetIDStale)
	if k := Kind(name); slices.Contains(all, k) {
		return k, nil
	}
	return "", fmt.Errorf("unknown workload %q; valid workloads are %v", name, all)
}

// shapeOf returns the request template of a built-in workload.
func (s *Set) shapeOf(kind Kind) shape {
	template := shape{stale: kind == GetIDStale}
	switch kind {
	case Mixed:
		read := s.generator(GetID, s.zipf.Next, 0)
		write := s.generator(Update, s.zipf.Next, 0)
		template.generate = func(rng *rand.Rand) requestSpec {
			if rng.Float64() < MixedReads {
				return read(rng)
			}
			return write(rng)
		}
	case List:
		template.pages, template.limit = true, s.cfg.PageSize
		template.generate = s.generator(kind, nil, 0)
	default:
		template.generate = s.generator(kind, s.uniformKey, data.EntityBytes)
	}
	return template
}

func (s *Set) uniformKey(rng *rand.Rand) uint64 { return rng.Uint64N(uint64(s.cfg.Entities)) }

// generator returns a request generator for any workload except Mixed. The key function selects the
// entity to access, and size is the size of created entities in bytes.
func (s *Set) generator(kind Kind, key func(*rand.Rand) uint64, size int) func(*rand.Rand) requestSpec {
	get := func(selector string, n uint64) requestSpec {
		return requestSpec{path: s.readPath + "/" + selector, mustContain: string(s.ids[n]), minRows: 1}
	}
	switch kind {
	case GetID, GetIDStale:
		return func(rng *rand.Rand) requestSpec {
			n := key(rng)
			return get(string(s.ids[n]), n)
		}
	case GetName:
		return func(rng *rand.Rand) requestSpec {
			n := key(rng)
			return get(data.Name(namePrefix, s.cfg.Seed, n), n)
		}
	case Update:
		return func(rng *rand.Rand) requestSpec {
			n := key(rng)
			q := get(string(s.ids[n]), n)
			q.method, q.body = http.MethodPut, data.AppendUpdate(nil, rng)
			return q
		}
	case List:
		return constantRequest(requestSpec{path: s.readPath + "?limit=" + strconv.Itoa(s.cfg.PageSize)})
	case Create:
		return func(*rand.Rand) requestSpec {
			n := s.created.Add(1)
			return requestSpec{method: http.MethodPost, path: "/" + createCollection, body: data.AppendSizedEntity(nil, "order", s.run, n, size),
				mustContain: `"` + data.Name("order", s.run, n) + `"`, minRows: 1}
		}
	}
	panic(fmt.Sprintf("unknown workload %q", kind)) // unreachable, because ParseKind rejects unknown names
}
