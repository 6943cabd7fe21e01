package main

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/data"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// measureWrites measures the cost of creating records, individually and in batches, in a fully
// indexed collection and in a collection without indexes.
func (q *queryBench) measureWrites(ctx context.Context) error {
	run := time.Now().UnixMilli() // The timestamp keeps names unique if the same server is measured again.
	for _, fields := range []string{"none", "all"} {
		collection := fmt.Sprintf("writes-%s-%d", fields, run)
		if err := q.declareIndexes(ctx, collection, fields, nil); err != nil {
			return err
		}
		records, err := data.NewRecords(q.seed + uint64(run))
		if err != nil {
			return err
		}
		var next atomic.Uint64 // number of the next record
		for _, batch := range []int{1, 100} {
			if err := q.measureCreates(ctx, fields, workload.Entities{Collection: collection, Append: records.Append}, &next, batch); err != nil {
				return err
			}
		}
	}
	return nil
}

// measureCreates measures record creation with the given batch size. With a batch size of 1, the
// measurement runs for a fixed duration. With a larger size, it creates the number of records given
// by --writes, so that enough data is written to measure the disk cost.
func (q *queryBench) measureCreates(ctx context.Context, fields string, entities workload.Entities, next *atomic.Uint64, batch int) error {
	plan := load.Plan{Connections: 16, Duration: q.duration}
	if batch > 1 {
		plan.Duration, plan.Operations = 0, uint64(max(1, q.writes/batch))
	}
	q.waitForDiskIdle(ctx)
	disk, before := q.diskBytes(), next.Load()
	target, path := q.apps[0], q.apps[0].Path(entities.Collection)
	worker := func(int) load.Worker {
		var body, request []byte
		return workload.NewWorker(target.Addr, func() []byte {
			last := next.Add(uint64(batch))
			if batch == 1 {
				body = entities.Append(body[:0], last-1)
			} else {
				body = entities.AppendBatch(body[:0], last-uint64(batch), last)
			}
			request = client.AppendRequest(request[:0], http.MethodPost, path, target.Addr, target.Token, body)
			return request
		}, func(resp []byte) error {
			if n := bytes.Count(resp, []byte(`uuid":"`)); n != batch {
				return fmt.Errorf("only %d of %d records were created", n, batch)
			}
			return nil
		})
	}
	row, spent, err := q.measure(ctx, measurement{name: "create", label: fields, plan: plan, worker: worker})
	if err != nil {
		return err
	}
	q.waitForDiskIdle(ctx)
	write := report.Write{Fields: fields, Batch: batch, Row: row, Rate: row.Throughput * float64(batch), Created: int(next.Load() - before), WrittenBytes: -1, DiskBytes: -1}
	if len(spent.before) == 1 && spent.before[0].WrittenBytes >= 0 {
		write.WrittenBytes = q.writtenBytes() - spent.before[0].WrittenBytes
	}
	if after := q.diskBytes(); disk >= 0 && after >= 0 {
		write.DiskBytes = max(0, after-disk)
	}
	q.report.Writes = append(q.report.Writes, write)
	return nil
}
