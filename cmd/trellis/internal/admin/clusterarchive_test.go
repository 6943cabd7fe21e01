package admin

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/server"
)

func TestFailingPartitionDoesNotCountAsArchived(t *testing.T) {
	var partitions []server.PartitionView
	const view = `[{"archive":{"timeline":"a"}}, {"archive":{"timeline":"b","lagMs":4000,"error":"store is down"}}]`
	if err := json.Unmarshal([]byte(view), &partitions); err != nil {
		t.Fatal(err)
	}
	partitions[1].Partition = 1
	var out strings.Builder
	printArchive(&out, partitions)
	const want = "log archive: 1 of 2 partitions, oldest unarchived write is 4s old\n" +
		"log archiving is failing for 1 of 2 partitions; partition 1: store is down\n"
	if out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}
