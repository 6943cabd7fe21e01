package fairshare

import (
	"context"
	"maps"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

func TestExportReportsUsageAndDenials(t *testing.T) {
	reg := prometheus.NewRegistry()
	p, q := NewPool(10).Export(reg, "p"), NewQueue(1).Export(reg, "q")
	p.Take(Client{}, 4)
	p.Take(Client{}, 7)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	q.Enter(ctx, Client{})
	q.Enter(ctx, Client{})
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]float64{}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			got[m.GetLabel()[0].GetValue()+" "+f.GetName()] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}
	want := map[string]float64{
		"p trellis_pool_size": 10, "p trellis_pool_used": 4, "p trellis_pool_denials_total": 1,
		"q trellis_pool_size": 2, "q trellis_pool_used": 1, "q trellis_pool_denials_total": 1,
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
