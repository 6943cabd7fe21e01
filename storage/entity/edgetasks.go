package entity

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/record"
)

// EdgeTaskID derives a task ID from the task kind, an entity, and the edge sequence number eseq,
// which is 0 if no edge is involved. The same inputs always produce the same ID, so the task is
// never duplicated. The inputs are hashed so that a client cannot cause a collision by choosing an
// entity's UUID.
func EdgeTaskID(kind string, app AppID, end End, eseq Seq) ID {
	b := binary.BigEndian.AppendUint32([]byte(kind), uint32(app))
	b = binary.BigEndian.AppendUint32(b, uint32(end.Collection))
	b = binary.BigEndian.AppendUint64(b, uint64(end.Seq))
	if eseq != 0 {
		b = binary.BigEndian.AppendUint64(b, uint64(eseq))
	}
	sum := sha256.Sum256(b)
	id := ID(sum[:16])
	id[6], id[8] = id[6]&0x0f|0x80, id[8]&0x3f|0x80 // UUID version 8 (custom)
	return id
}

// DeviceLinks selects the older links from a user to devices. It is the body of a
// [TaskUnlinkDevices] or [TaskDropEndedLinks] task.
type DeviceLinks struct {
	User   End
	Before Seq // edge number of the first link that is not selected
}

// Fields encodes or decodes l.
func (l *DeviceLinks) Fields(c *record.Codec) {
	l.User.Fields(c)
	c.Uvarint((*uint64)(&l.Before))
	c.Check(l.Before > 0)
}

// AppendDeviceLinks appends the encoding of l to dst.
func AppendDeviceLinks(dst []byte, l *DeviceLinks) []byte {
	c := record.Writer(dst)
	l.Fields(&c)
	return c.Written()
}

// DecodeDeviceLinks decodes the output of [AppendDeviceLinks]. It returns a Corrupt error if b is
// malformed.
func DecodeDeviceLinks(b []byte) (l DeviceLinks, err error) {
	c := record.Reader(b)
	l.Fields(&c)
	if !c.Done() {
		return l, fault.New(fault.Corrupt, "malformed selection of device links")
	}
	return l, nil
}
