package command

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// MaxUsageRecords is the maximum number of records that one command adds to the usage counters.
const MaxUsageRecords = 256

// SetQuota changes an application's storage quotas, which are in bytes. A nil field keeps its
// quota, and 0 removes it. If counting is not enabled for the application, SetQuota also has the
// effect of a [CountUsage]. It is rejected with IllegalArgument if a quota exceeds
// [entity.MaxQuota].
type SetQuota struct {
	Bytes, UserBytes *int64
	// Initial restricts the command to a new application. It then has no effect if the application's
	// default roles have been created.
	Initial bool
}

func (SetQuota) kind() Kind { return KindSetQuota }

func (o SetQuota) fields(c *codec) Op {
	for _, field := range [...]**int64{&o.Bytes, &o.UserBytes} {
		if quota := record.Optional(&c.Codec, field); quota != nil {
			c.Unsigned(quota)
		}
	}
	c.Bool(&o.Initial)
	return o
}

// CountUsage enables counting for an application if necessary, and adds the next Limit records, but
// at most [MaxUsageRecords], to its counters. It counts fewer records if they are large. It has no
// effect if the count is complete or the application has been purged. Command.App must be
// [entity.NoApp].
type CountUsage struct {
	App   entity.AppID
	Limit uint32
}

func (CountUsage) kind() Kind { return KindCountUsage }

func (o CountUsage) fields(c *codec) Op {
	c.Uvarint32((*uint32)(&o.App), &o.Limit)
	return o
}
