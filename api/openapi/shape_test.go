package openapi

import "testing"

func TestShapeStopsGrowingAtItsLimit(t *testing.T) {
	var s Shape
	left := 2
	s.Add(map[string]any{"a": true, "b": true, "c": true}, &left)
	if left != 0 || s.Has("c") || s.Schema()["properties"] != nil {
		t.Errorf("%d left, schema %v", left, s.Schema())
	}
}
