package visible

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestMaskedEntityFreesHiddenProperties(t *testing.T) {
	e := masked(&entity.Entity{JSON: []byte(`{"name":"a","b":"` + strings.Repeat("x", 10_000) + `"}`)}, model.ProfileMask(&entity.Settings{}))
	if text := e.Content().JSON; string(text) != `{"name":"a"}` || cap(text) > 100 {
		t.Errorf("%.100s has a capacity of %d", text, cap(text))
	}
}
