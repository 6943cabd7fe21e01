package base_test

import (
	"errors"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

var errFull = errors.New("budget is exhausted")

// fullBudget denies every reservation, and records the bytes that were requested in a slot.
type fullBudget struct {
	inSlot    bool
	requested int
}

func (b *fullBudget) Compute(size int, f func() error) error {
	b.inSlot = size > 1<<20
	defer func() { b.inSlot = false }()
	return f()
}

func (b *fullBudget) Reserve(n int) error {
	if b.inSlot {
		b.requested += n
	}
	return errFull
}

func TestPathsAreReservedInTheSlot(t *testing.T) {
	s := &entity.Settings{Schema: `{"properties":{"` + strings.Repeat("a.", 200) + `a":{}}}`}
	var b fullBudget
	if paths, err := compiled.Paths(&b, nil, 0, "items", s); paths != nil || !errors.Is(err, errFull) || b.requested < 100_000 {
		t.Errorf("Paths requested %d bytes: %v", b.requested, err)
	}
	b = fullBudget{}
	if w, err := compiled.Writer(&b, nil, 1, "items", s); w != nil || !errors.Is(err, errFull) || b.requested < 100_000 {
		t.Errorf("Writer requested %d bytes: %v", b.requested, err)
	}
}

func TestDeepModelIsNotCompiled(t *testing.T) {
	const maxModelDots = 16 << 10
	change := &command.CollectionChange{Changed: command.ModelHidden}
	change.Model.Hidden = []string{strings.Repeat("a.", maxModelDots+1)}
	if err := compiled.CheckChange(new(fullBudget), "items", entity.Settings{}, change); !fault.Is(err, fault.IllegalArgument) {
		t.Errorf("got %v, want an IllegalArgument error", err)
	}
}

func TestHandlersCompileOnlyThroughThisPackage(t *testing.T) {
	direct := regexp.MustCompile(`\b(model\.Compile(Paths)?|revision\.New|schema\.CheckPaths)\(`)
	handlers := os.DirFS("..")
	err := fs.WalkDir(handlers, ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.HasPrefix(path, "base/compiled/") {
			return err
		}
		source, err := fs.ReadFile(handlers, path)
		if call := direct.FindSubmatch(source); call != nil {
			t.Errorf("%s calls %s without a budget", path, call[1])
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
