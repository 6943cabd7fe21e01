package model

import (
	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
)

// CheckVectors returns an IllegalArgument error if a property in the setting vectors has a value
// that "near" cannot find. It skips the properties that are also invalid in former, which may be
// nil, so that older entities remain writable. meter may be nil.
func CheckVectors(meter *work.Meter, s *entity.Settings, former, next []byte) error {
	var before, after index.VectorReader
	for _, path := range s.Model.Vectors {
		folded := casefold.String(path)
		before.Invalid = nil
		if err := after.Read(meter, next, folded); err != nil {
			return err
		}
		if after.Invalid != nil && former != nil {
			if err := before.Read(meter, former, folded); err != nil {
				return err
			}
		}
		if after.Invalid != nil && before.Invalid == nil {
			return fault.Replicated(fault.IllegalArgument, "vector in property %.100q %s", path, after.Invalid.Error()).WithProperty(path)
		}
	}
	return nil
}
