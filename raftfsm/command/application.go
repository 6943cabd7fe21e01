package command

import (
	"strconv"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

// Application holds the fields of an application's record that specify its organization, number and
// partition. See [NewApplication].
type Application struct {
	Organization entity.ID
	Number       entity.AppID
	Partition    entity.Partition
}

// ApplicationOf parses an application's record. It returns a Corrupt error if a field is missing or
// invalid.
func ApplicationOf(record *entity.Entity) (a Application, err error) {
	for m := range jsontext.Members(record.JSON) {
		switch {
		case m.Is("organization"):
			text, _ := m.Text()
			a.Organization, _ = entity.ParseID(text)
		case m.Is("number"):
			a.Number = entity.AppID(numberOf(m))
		case m.Is("partition"):
			a.Partition = entity.Partition(numberOf(m))
		}
	}
	if a.Organization.IsZero() || a.Number == 0 || a.Partition == 0 {
		return Application{}, fault.New(fault.Corrupt, "record of application %s lacks a valid organization, number or partition", record.ID)
	}
	return a, nil
}

// numberOf parses a JSON member as an unsigned 32-bit integer. It returns 0 if the value is
// invalid.
func numberOf(m jsontext.Member) uint32 {
	n, err := strconv.ParseUint(string(m.Value), 10, 32)
	if err != nil {
		return 0
	}
	return uint32(n)
}
