package command

import (
	"bytes"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// shortList is an operation with a deliberate encoding bug: it declares that each list element
// takes at least two bytes, but writes only one byte per element.
type shortList struct{}

func (shortList) kind() Kind { return KindRevokeToken }

func (o shortList) fields(c *codec) Op {
	list := make([]byte, 2)
	for i := range record.List(&c.Codec, &list, 2) {
		c.Byte(&list[i])
	}
	return o
}

func TestEncodeRejectsExactlyWhatDecodeRejects(t *testing.T) {
	long := strings.Repeat("x", entity.MaxJobText+1)
	job := entity.Job{Kind: entity.JobImport, State: entity.JobCreated}
	longJob := job
	longJob.Target = long
	then := slices.Repeat([]Op{RevokeToken{}}, MaxMany+1)
	ops := []Op{
		Together{First: RevokeToken{}, Then: then},
		Together{First: RevokeToken{}, Then: then[1:]},
		SetInvitation{Label: long},
		PutJob{}, PutJob{Job: longJob},
		PutJob{Job: job, Files: []entity.JobFile{{State: entity.JobCreated, Name: long}}},
		NoteJob{Note: JobNote{Job: idOf(1), Rejected: []entity.JobError{{Message: long}}}},
		When{Op: DeleteEntity{}, Add: []Addend{{By: entity.Number{Float: math.NaN()}}}},
		shortList{},
	}
	for _, cmd := range samples() {
		ops = append(ops, cmd.Op)
	}
	cmds := []Command{{Op: RevokeToken{}, Budget: MinBudget - 1}, {Op: RevokeToken{}, Protocol: 12}, {Op: RevokeToken{}, Protocol: protocol.Newest + 1, Budget: MinBudget}}
	hooked := &Validated{Verdicts: []HookVerdict{{Action: HookAccept}}}
	for _, op := range ops {
		cmds = append(cmds, Command{Idempotent: &Idempotent{}, Op: op}, Command{Validated: &Validated{}, Op: op}, Command{Validated: hooked, Op: op})
		for _, outer := range []Op{
			op, When{Op: op}, StepTask{Effect: op}, Batch{Ops: []Op{op}},
			StepTask{Effect: op, Validated: &Validated{}}, StepTask{Effect: op, Validated: hooked},
			Together{First: op}, Together{First: RevokeToken{}, Then: []Op{op}},
		} {
			cmds = append(cmds, Command{Op: outer})
		}
	}
	for i := range cmds {
		unchecked := AppendCommand(nil, &cmds[i])
		_, decodeErr := DecodeEntry(AppendEncoded(nil, [][]byte{unchecked}))
		data, err := Encode(nil, &cmds[i])
		if decodeErr != nil && !fault.Is(err, fault.IllegalArgument) || decodeErr == nil && !bytes.Equal(data, unchecked) {
			t.Errorf("%#.40v: Encode returned %v, but Decode returned %v", cmds[i].Op, err, decodeErr)
		}
	}
}
