package directory

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestApplicationEntitySizeCountsEscapes(t *testing.T) {
	if got := ApplicationEntitySize(&entity.Entity{}, []storage.Collection{{Name: strings.Repeat("<", 100)}}); got < 4*600 {
		t.Errorf("got %d bytes for four names of 600 bytes", got)
	}
}
