package command

import (
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestApplicationOf(t *testing.T) {
	const organization = "00000000-0000-0000-0000-000000000007"
	for _, tc := range []struct {
		record string
		ok     bool
	}{
		{`{"name":"acme/shop","organization":"` + organization + `","number":17,"partition":3,"open":false}`, true},
		{`{"partition":3,"number":17,"more":{"number":9},"organization":"` + organization + `"}`, true},
		{`{"organization":"acme","number":17,"partition":3}`, false},
		{`{"organization":"` + organization + `","partition":3}`, false},
		{`{"organization":"` + organization + `","number":17}`, false},
		{`{"organization":"` + organization + `","number":"17","partition":3}`, false},
		{`{"organization":"` + organization + `","number":4294967296,"partition":3}`, false},
		{`{"organ`, false},
	} {
		got, err := ApplicationOf(&entity.Entity{JSON: []byte(tc.record)})
		if want := (Application{entity.ID{15: 7}, 17, 3}); tc.ok && (err != nil || got != want) {
			t.Errorf("%s: %+v, %v", tc.record, got, err)
		} else if !tc.ok && !fault.Is(err, fault.Corrupt) {
			t.Errorf("%s: %+v, %v; want a Corrupt error", tc.record, got, err)
		}
	}
}
