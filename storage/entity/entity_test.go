package entity_test

import (
	"bytes"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

func TestRecordRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := entity.Entity{
			Created: rapid.Int64().Draw(t, "created"), Modified: rapid.Int64().Draw(t, "modified"),
			Seq: entity.Seq(rapid.Uint64().Draw(t, "seq")), Rev: entity.Seq(rapid.Uint64().Draw(t, "rev")),
			HasOut: rapid.Bool().Draw(t, "out"), HasIn: rapid.Bool().Draw(t, "in"), Generation: rapid.Uint32().Draw(t, "generation"),
			JSON: rapid.SliceOf(rapid.Byte()).Draw(t, "json"),
		}
		copy(want.ID[:], rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(t, "id"))
		if rapid.Bool().Draw(t, "has blob") {
			copy(want.Blob[:], rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(t, "blob"))
		}
		got, err := entity.DecodeRecord(entity.AppendRecord(nil, &want))
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(got.JSON, want.JSON) {
			t.Errorf("JSON %x, want %x", got.JSON, want.JSON)
		}
		got.JSON, want.JSON = nil, nil
		if diff := cmp.Diff(want, got); diff != "" {
			t.Error(diff)
		}
	})
}

// FuzzRecords verifies that record decoders never panic and that decoded records survive a round
// trip.
func FuzzRecords(f *testing.F) {
	f.Add(entity.AppendRecord(nil, &entity.Entity{Seq: 1, Rev: 2, Created: 5, Modified: 6, JSON: []byte("{}")}))
	f.Add(entity.AppendRecord(nil, &entity.Entity{Seq: 1, Rev: 2, Blob: entity.ID{1}, JSON: []byte("{}")}))
	f.Add(record.Append(nil, &entity.Blob{State: entity.BlobAttached, Size: 1 << 30, Chunk: 1 << 19, Written: 2048, Owner: entity.End{Collection: 3, Seq: 9}}))
	f.Add(record.Append(nil, &entity.Blob{State: entity.BlobDeleting, Size: 5, Object: "a/b"}))
	f.Add(record.Append(nil, &entity.Token{Kind: entity.PrincipalAdmin, Created: 1, Expires: 2}))
	f.Add(record.Append(nil, &entity.Token{Purpose: entity.TokenCode, First: [32]byte{1}}))
	f.Add(record.Append(nil, &entity.Credential{Changed: 1, Value: []byte("x")}))
	f.Add(record.Append(nil, &entity.Cluster{Partitions: 8, Created: 1}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if e, err := entity.DecodeRecord(b); err == nil {
			again, err := entity.DecodeRecord(entity.AppendRecord(nil, &e))
			if diff := cmp.Diff(e, again); err != nil || diff != "" {
				t.Error(err, diff)
			}
		}
		if blob, err := decode[entity.Blob](b); err == nil {
			if again, err := decode[entity.Blob](record.Append(nil, &blob)); err != nil || again != blob {
				t.Errorf("%+v became %+v, %v", blob, again, err)
			}
			if n := blob.Chunks(); n > 0 && (n-1)*blob.Chunk+blob.ChunkSize(n-1) != blob.Size {
				t.Errorf("the %d chunks of %+v do not add up to its size", n, blob)
			}
		}
		if tok, err := decode[entity.Token](b); err == nil {
			if again, err := decode[entity.Token](record.Append(nil, &tok)); err != nil || again != tok {
				t.Errorf("%+v became %+v, %v", tok, again, err)
			}
		}
		if c, err := decode[entity.Credential](b); err == nil {
			again, err := decode[entity.Credential](record.Append(nil, &c))
			if diff := cmp.Diff(c, again); err != nil || diff != "" {
				t.Error(err, diff)
			}
		}
		if c, err := decode[entity.Cluster](b); err == nil {
			if again, err := decode[entity.Cluster](record.Append(nil, &c)); err != nil || again != c {
				t.Errorf("%+v became %+v, %v", c, again, err)
			}
		}
	})
}

func TestSetEdgeFlagChangesOnlyOneFlag(t *testing.T) {
	e := entity.Entity{ID: entity.ID{1}, Created: 5, Modified: 7, Seq: 3, Rev: 9, JSON: []byte(`{"a":1}`)}
	record := entity.AppendRecord(nil, &e)
	for _, step := range []struct{ out, has, news bool }{
		{true, false, false}, {true, true, true}, {true, true, false}, {false, true, true}, {true, false, true}, {false, false, true},
	} {
		if news := entity.SetEdgeFlag(record, step.out, step.has); news != step.news {
			t.Errorf("%+v: SetEdgeFlag = %v", step, news)
		}
		if step.out {
			e.HasOut = step.has
		} else {
			e.HasIn = step.has
		}
		if want := entity.AppendRecord(nil, &e); !bytes.Equal(record, want) {
			t.Errorf("%+v: %x, want %x", step, record, want)
		}
	}
	if entity.SetEdgeFlag([]byte{1}, true, true) {
		t.Error("SetEdgeFlag modified an invalid record")
	}
}

// decode decodes a record of type T.
func decode[T any](b []byte) (value T, err error) {
	err = entity.Decode(b, any(&value).(record.Record))
	return value, err
}
