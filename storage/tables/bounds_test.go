package tables

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

func TestEveryKindHasBound(t *testing.T) {
	samples := sampleKeys() // TestTablesDoNotCollide requires a sample of every table.
	files, err := filepath.Glob("../keys/*.go")
	if err != nil {
		t.Fatal(err)
	}
	constant := regexp.MustCompile(`\b((Kind|meta)\w+)(?: +byte)? += '(.)'`)
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range constant.FindAllStringSubmatch(string(source), -1) {
			owner := map[string]entity.AppID{"Kind": app, "meta": entity.NoApp}[m[2]]
			samples[m[1]], _ = keys.KindRange(p, owner, m[3][0])
		}
	}
	if samples["KindEntity"] == nil || samples["metaDedup"] == nil {
		t.Fatal("the constants of package keys were not found")
	}
	for name, key := range samples {
		if b := BoundOf(key); b == nil || (b.Class == Limited) != (b.Allowance != 0) {
			t.Errorf("%s has no valid bound; add its prefix to the table in bounds.go", name)
		}
	}
	for _, kind := range keys.CountedKinds() {
		if key, _ := keys.KindRange(p, app, kind); BoundOf(key).Class != Counted {
			t.Errorf("kind %c is not declared as counted", kind)
		}
	}
	if unknown, _ := keys.KindRange(p, app, '?'); BoundOf(unknown) != nil {
		t.Error("an unknown kind has a bound")
	}
}
