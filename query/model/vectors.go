package model

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// CheckVectors returns an IllegalArgument error if a property in the setting vectors has a value
// that "near" cannot find. So that older entities remain writable, it skips a property that is also
// invalid in former, which may be nil. If that property has declared dimensions, it must also be
// unchanged. meter may be nil.
func CheckVectors(meter *work.Meter, s *entity.Settings, former, next []byte) error {
	for i, path := range s.Model.Vectors {
		if err := checkVector(meter, path, s.Model.DimensionsAt(i), former, next); err != nil {
			return err
		}
	}
	return nil
}

// CheckDimensions is like [CheckVectors] for a stored entity, but checks only the properties that
// have declared dimensions.
func CheckDimensions(s *entity.Settings, properties []byte) error {
	for i, path := range s.Model.Vectors {
		dimensions := s.Model.DimensionsAt(i)
		if dimensions == 0 {
			continue
		}
		if err := checkVector(nil, path, dimensions, nil, properties); err != nil {
			return err
		}
	}
	return nil
}

// checkVector implements [CheckVectors] for one property. If dimensions is 0, any number is valid.
func checkVector(meter *work.Meter, path string, dimensions int, former, next []byte) error {
	folded := casefold.String(path)
	problem, err := vectorProblem(meter, next, folded, dimensions)
	if err != nil {
		return err
	}
	if problem == "" {
		return nil
	}
	tolerated, err := toleratesVector(meter, folded, dimensions, former, next)
	if err != nil {
		return err
	}
	if tolerated {
		return nil
	}
	return fault.Replicated(fault.IllegalArgument, "vector in property %.100q %s", path, problem).WithProperty(path)
}

// vectorProblem returns the reason why the value at a case-folded path is not a valid vector, or ""
// if it is valid or missing.
func vectorProblem(meter *work.Meter, properties []byte, path string, dimensions int) (string, error) {
	var r index.VectorReader
	if err := r.Read(meter, properties, path); err != nil {
		return "", err
	}
	if r.Invalid != nil {
		return r.Invalid.Error(), nil
	}
	if got := r.Vector.Dimensions(); got != 0 && dimensions != 0 && got != dimensions {
		return fmt.Sprintf("must have %d dimensions (got %d)", dimensions, got), nil
	}
	return "", nil
}

// toleratesVector reports whether next may have an invalid vector because of former.
func toleratesVector(meter *work.Meter, path string, dimensions int, former, next []byte) (bool, error) {
	if former == nil {
		return false, nil
	}
	problem, err := vectorProblem(meter, former, path, dimensions)
	if err != nil {
		return false, err
	}
	if problem == "" || dimensions == 0 {
		return problem != "", nil
	}
	names := []string{topLevel(path), path} // A name can contain periods.
	before, err := index.Values(meter, former, names...)
	if err != nil {
		return false, err
	}
	after, err := index.Values(meter, next, names...)
	if err != nil {
		return false, err
	}
	return slices.EqualFunc(before, after, bytes.Equal), nil
}

// dimensionsOf returns the declared number of dimensions of a case-folded path, or 0.
func dimensionsOf(m *entity.Model, path string) int {
	for i := range m.Dimensions {
		if casefold.String(m.Vectors[i]) == path {
			return m.DimensionsAt(i)
		}
	}
	return 0
}

// AddsDimensions reports whether next declares a number of dimensions that former does not.
func AddsDimensions(former, next *entity.Model) bool {
	for i, dimensions := range next.Dimensions {
		if dimensions != 0 && int(dimensions) != dimensionsOf(former, casefold.String(next.Vectors[i])) {
			return true
		}
	}
	return false
}

// checkNear returns an IllegalArgument error if the vector of a query does not have the declared
// number of dimensions. The settings may be nil.
func checkNear(n *ql.Near, s *entity.Settings) error {
	if s == nil {
		return nil
	}
	want := dimensionsOf(&s.Model, n.Property)
	if got := n.Vector.Dimensions(); want != 0 && got != want {
		return illegal("vector for near on property %.100q must have %d dimensions (got %d)", n.Property, want, got)
	}
	return nil
}
