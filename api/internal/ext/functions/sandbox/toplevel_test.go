package sandbox

import (
	"context"
	"errors"
	"testing"
	"time"
)

func TestFailedLoadIsRepeatedOnlyAfterADelay(t *testing.T) {
	loads := 0
	p := newEngine(t, 512<<20).NewProgram(Source{Library: testLibrary, Bundle: func(context.Context) (Bundle, error) {
		loads++
		return Bundle{Code: "throw new Error('broken');" + evalBundle}, nil
	}})
	for _, step := range []struct {
		age   time.Duration
		loads int
	}{{0, 1}, {-time.Hour, 1}, {reloadDelay, 2}} {
		p.failedAt = time.Now().Add(-step.age)
		if _, err := p.Start(t.Context(), Options{}); !errors.As(err, new(*Exception)) || loads != step.loads {
			t.Errorf("age %v: got %v after %d loads, want an exception after %d", step.age, err, loads, step.loads)
		}
	}
}

func TestDeferredCodeReportsItsCost(t *testing.T) {
	p, err := load(newEngine(t, 64<<20), 1, Bundle{Code: "Math.random(); const table = new Uint8Array(17 << 20);" + evalBundle})
	if err != nil {
		t.Fatal(err)
	}
	host := func(context.Context, *Run, string, string) (string, error) { return "", nil }
	for _, background := range []bool{false, true} {
		r, err := p.Start(t.Context(), Options{CPU: time.Minute, Host: host, Background: background})
		if err != nil {
			t.Fatal(err)
		}
		err = r.Call(t.Context(), "", "1")
		r.Close()
		if err != nil || r.SetupCPU() == 0 {
			t.Errorf("background %t: got %v and a setup time of %v", background, err, r.SetupCPU())
		}
	}
}

func TestPrecompiledModuleCannotImportTheBundle(t *testing.T) {
	library := &Library{Modules: testLibrary.Modules, Precompiled: []string{mainModule}}
	p := newEngine(t, 64<<20).NewProgram(Source{Library: library, Bundle: func(context.Context) (Bundle, error) {
		return Bundle{Code: evalBundle}, nil
	}})
	if _, err := p.Start(t.Context(), Options{}); !errors.Is(err, ErrInternal) {
		t.Errorf("got %v, want an internal error", err)
	}
}
