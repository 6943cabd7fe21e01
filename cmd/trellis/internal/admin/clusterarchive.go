package admin

import (
	"fmt"
	"io"
	"time"

	"github.com/trellisdb/trellis/api/server"
)

// printArchive prints a summary of the log archive, and the error of the first partition that
// cannot be archived. It prints nothing if no leader archives logs.
func printArchive(w io.Writer, partitions []server.PartitionView) {
	var reported, working, failing int
	var lag time.Duration
	var firstError string
	for _, p := range partitions {
		if p.Archive == nil {
			continue
		}
		reported++
		if p.Archive.Timeline != "" && p.Archive.Error == "" {
			working++
		}
		lag = max(lag, time.Duration(p.Archive.Lag)*time.Millisecond)
		if p.Archive.Error != "" {
			if failing++; failing == 1 {
				firstError = fmt.Sprintf("partition %d: %s", p.Partition, p.Archive.Error)
			}
		}
	}
	if reported == 0 {
		return
	}
	state := "no unarchived writes"
	if lag > 0 {
		state = fmt.Sprintf("oldest unarchived write is %s old", max(lag.Round(time.Second), time.Second))
	}
	fmt.Fprintf(w, "log archive: %d of %d partitions, %s\n", working, len(partitions), state)
	if failing > 0 {
		fmt.Fprintf(w, "log archiving is failing for %d of %d partitions; %s\n", failing, len(partitions), firstError)
	}
}
