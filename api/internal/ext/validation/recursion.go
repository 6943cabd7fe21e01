package validation

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// Limits on recursive schemas.
const (
	maxNesting        = 2_000   // maximum number of subschemas that are being evaluated at one time
	maxRecursiveParts = 100_000 // maximum sum, over all subschemas, of the parts that apply to the same value
	maxResults        = 16_384  // maximum number of cached results
	bytesPerResult    = 96
	minCachedSteps    = 200 // a result is cached only if it took this much work
)

var (
	errTooManyParts = fmt.Errorf("too many subschemas and enum values apply to the same value (maximum %d, counted once per reference); use smaller unions and enums", maxParts)
	errDynamicRef   = errors.New("$dynamicRef and $recursiveRef are not supported; use $ref")
)

// subtree holds the size of a subschema with its references expanded. The zero value marks a
// subschema whose size is still being computed.
type subtree struct{ parts, depth int }

// graph measures the subschemas that are reachable through one kind of edge.
type graph struct {
	edges func(*jsonschema.Schema) []*jsonschema.Schema
	sizes map[*jsonschema.Schema]subtree
	cycle *jsonschema.Schema // a subschema that can reach itself, if there is one
}

func newGraph(root *jsonschema.Schema, edges func(*jsonschema.Schema) []*jsonschema.Schema) *graph {
	g := &graph{edges: edges, sizes: map[*jsonschema.Schema]subtree{}}
	g.measure(root)
	return g
}

// measure returns the size of s, which saturates above maxParts. Sizes are meaningless if the
// graph has a cycle.
func (g *graph) measure(s *jsonschema.Schema) subtree {
	size, visited := g.sizes[s]
	if visited {
		if size.parts == 0 {
			g.cycle = s
		}
		return size
	}
	g.sizes[s], size = subtree{}, subtree{parts: 1, depth: 1}
	if s.Enum != nil {
		size.parts += len(s.Enum.Values)
	}
	for _, child := range g.edges(s) {
		sub := g.measure(child)
		size = subtree{min(size.parts+sub.parts, maxParts+1), max(size.depth, 1+sub.depth)}
	}
	g.sizes[s] = size
	return size
}

// inPlaceSubschemas returns the immediate subschemas that apply to the same value as s.
func inPlaceSubschemas(s *jsonschema.Schema) []*jsonschema.Schema {
	all := slices.Concat(s.AllOf, s.AnyOf, s.OneOf, []*jsonschema.Schema{s.Ref, s.RecursiveRef, s.Not, s.If, s.Then, s.Else})
	all = slices.AppendSeq(all, maps.Values(s.DependentSchemas))
	for _, dependency := range s.Dependencies {
		sub, _ := dependency.(*jsonschema.Schema)
		all = append(all, sub)
	}
	return slices.DeleteFunc(all, func(s *jsonschema.Schema) bool { return s == nil })
}

// prepareAll verifies that the schema is within the size limits and that its evaluation
// terminates, and prepares each subschema.
func (c *compiled) prepareAll(session *Session) error {
	all := newGraph(c.root, subschemas)
	limited := all
	// A recursive schema has no finite expansion, so only the parts for one value are limited.
	// A schema with a large expansion is treated in the same way.
	c.recursive = all.cycle != nil || all.sizes[c.root].parts > maxParts
	if c.recursive {
		limited = newGraph(c.root, inPlaceSubschemas)
	}
	total := 0
	for s := range all.sizes {
		size := limited.measure(s)
		c.depth = max(c.depth, size.depth)
		total += size.parts
		switch {
		case s.DynamicRef != nil, s.RecursiveRef != nil && (c.recursive || s.RecursiveRef.RecursiveAnchor):
			return errDynamicRef
		case limited.cycle != nil:
			return fmt.Errorf("references form an infinite loop at %.200q; a recursive $ref must be inside a keyword such as properties or items", limited.cycle.Location)
		case size.parts > maxParts, c.recursive && total > maxRecursiveParts:
			return errTooManyParts
		}
		if err := c.prepare(session, s); err != nil {
			return err
		}
	}
	return nil
}

// nestingFor returns the number of subschemas that may be under evaluation at one time.
func (c *compiled) nestingFor(x extent) int {
	if !c.recursive {
		return c.depth
	}
	return min(c.depth*(x.depth+2), maxNesting)
}

// resultsFor returns the number of results that [evaluator.checkReference] may cache.
func (c *compiled) resultsFor(x extent) int {
	if !c.recursive {
		return 0
	}
	return min(8*x.values, maxResults)
}

// application identifies a subschema and the value to which it is applied.
type application struct {
	schema *jsonschema.Schema
	value  *byte
}

// checkReference is like check for the target of a reference. It caches results, because each
// branch of a recursive union would otherwise evaluate the same children, in exponential time.
func (e *evaluator) checkReference(s *jsonschema.Schema, v value, seen marks) bool {
	if e.maxResults == 0 || e.quiet == 0 || seen != nil || v[0] < tagArray {
		return e.check(s, v, seen)
	}
	key := application{s, &v[0]}
	before := e.spent
	if valid, known := e.results[key]; !e.charge(stepsPerVisit) || known {
		return valid
	}
	valid := e.check(s, v, nil)
	if e.spent-before >= minCachedSteps && e.charge(2*stepsPerVisit) {
		if e.results == nil {
			e.results = map[application]bool{}
		} else if len(e.results) >= e.maxResults {
			clear(e.results)
		}
		e.results[key] = valid
	}
	return valid
}
