package verify

import (
	"maps"
	"slices"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// idempotencyShards accumulates data about the current application's idempotency records during the
// scan, keyed by shard number. The scan visits the shard headers first, then the list of records in
// expiration order, and finally the records themselves.
type idempotencyShards map[byte]*shard

type shard struct {
	head  entity.ResponseTable
	next  uint64 // sequence number expected for the next entry in the shard's list of records
	bytes uint64
}

// shard returns the accumulated data for a shard. A shard without a header is treated as empty.
func (a *idempotencyShards) shard(n byte) *shard {
	if *a == nil {
		*a = idempotencyShards{}
	}
	if (*a)[n] == nil {
		(*a)[n] = &shard{}
	}
	return (*a)[n]
}

func (c *checker) responseShard(_ []byte, n byte, head *entity.ResponseTable) error {
	l := c.idempotency.shard(n)
	l.head, l.next = *head, head.First
	return nil
}

func (c *checker) responseRef(k []byte, n byte, number uint64, expiry *entity.ResponseRef) error {
	l := c.idempotency.shard(n)
	if number != l.next {
		c.problem(k, "idempotency expiry entry is out of sequence; want number %d", l.next)
	}
	l.next = number + 1
	l.bytes += expiry.Bytes
	stored, ok, err := tables.Responses.In(c.app).Of(n).Get(c.view, expiry.Request)
	return c.require(ok && uint64(len(stored)) == expiry.Bytes, err, k,
		"idempotency expiry entry specifies %d bytes, but the stored record has %d", expiry.Bytes, len(stored))
}

func (c *checker) response(k []byte, n byte, request [16]byte, encoded *[]byte) error {
	a, err := command.DecodeIdempotencyRecord(*encoded)
	if err != nil {
		c.problem(k, "malformed idempotency record")
		return nil
	}
	expiry, ok, err := tables.ResponseRefs.In(c.app).Of(n).Get(c.view, a.Number)
	return c.require(ok && expiry.Request == request, err, k, "idempotency record %d has no expiry entry", a.Number)
}

// finishIdempotencyShards compares each shard's header with the entries that were found for that
// shard.
func (c *checker) finishIdempotencyShards() {
	for _, n := range slices.Sorted(maps.Keys(c.idempotency)) {
		if l := c.idempotency[n]; l.next != l.head.Next || l.bytes != l.head.Bytes {
			c.problem(tables.ResponseShards.In(c.app).Key(c.view.Partition(), n), "idempotency shard header has next number %d and %d bytes, but its entries give next number %d and %d bytes", l.head.Next, l.head.Bytes, l.next, l.bytes)
		}
	}
	clear(c.idempotency)
}
