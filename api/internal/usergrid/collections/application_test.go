package collections

import (
	"strings"
	"testing"
)

func TestCollectionNames(t *testing.T) {
	got, err := collectionNames([]byte(`{"collections":{"Widget":{},"widgets":{},"applications":{},"box":1}}`))
	if err != nil || strings.Join(got, " ") != "widgets boxes" {
		t.Errorf("%v, %v", got, err)
	}
	if got, err := collectionNames([]byte(`[]`)); err != nil || got != nil {
		t.Errorf("%v, %v", got, err)
	}
	if _, err := collectionNames([]byte(`{"collections":{"entities":{}}}`)); err == nil {
		t.Error("reserved name \"entities\" was accepted for a collection")
	}
}
