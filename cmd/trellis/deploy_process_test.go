package main

import "testing"

func TestExampleFunctionsInCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster of processes")
	}
	t.Parallel()
	c := newTestCluster(t, "TRELLIS_PARTITIONS=1", "TRELLIS_FUNCTIONS_ORGS=*")
	var urls []string
	for i := range 3 {
		c.start(i)
		urls = append(urls, c.running[i].url)
	}
	for i := range 3 {
		c.waitReady(i)
	}
	exerciseExampleFunctions(t, urls...)
}
