package data

import (
	"strconv"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	fileTime        = "last-modified"
	millisPerSecond = 1000
	// maxFileTimeLead limits how far frequent replacements can advance the time of a file, in
	// milliseconds. The dates stay unambiguous, because a node never sends a future date.
	maxFileTimeLead = 10_000
)

// advanceFileDate implements [distinctFileDates] for a change that sets the file metadata. It does
// not use tx.Time, because each attempt of a command must produce the version that was validated.
func advanceFileDate(tx *Tx, change *command.UpdateEntity) error {
	if change.Target.ID.IsZero() && len(change.Target.Aliases) == 0 {
		return nil
	}
	_, old, found, err := tx.Finder.LookUp(change.Rules.Collection, change.Rules.Unique, &change.Target)
	if err != nil || !found {
		return err
	}
	earlier, err := lastFileTime(tx, &old)
	if err != nil {
		return err
	}
	metadata, requested, err := findFileTime(tx, orEmpty(change.Patch))
	if err != nil || requested == 0 {
		return err
	}
	seconds := min(earlier, requested+maxFileTimeLead)/millisPerSecond - requested/millisPerSecond + 1
	if seconds <= 0 {
		return nil
	}
	var b jsontext.Builder
	b.Name(fileTime).Int(requested + seconds*millisPerSecond)
	metadata, err = tx.Writer.Merge(metadata, b.Finish())
	if err != nil {
		return err
	}
	change.Patch, err = tx.Writer.Merge(change.Patch, fileMetadataPatch(metadata))
	return err
}

// lastFileTime returns the latest time that a download of e can have reported, or 0.
func lastFileTime(tx *Tx, e *entity.Entity) (int64, error) {
	_, modified, err := findFileTime(tx, e.JSON)
	if err != nil || modified != 0 {
		return modified, err
	}
	neverHadFile := e.Blob.IsZero() && e.Rev == e.Seq
	if neverHadFile {
		return 0, nil
	}
	return e.Modified, nil
}

// findFileTime returns the file metadata in a JSON object and its time, which is 0 if it has none.
func findFileTime(tx *Tx, properties []byte) (metadata []byte, modified int64, err error) {
	if err := tx.ChargeFind(properties, 2); err != nil {
		return nil, 0, err
	}
	member, _ := jsontext.Find(properties, command.FileMetadata)
	if jsontext.First(member.Value) != '{' {
		return nil, 0, nil
	}
	number, _ := jsontext.Find(member.Value, fileTime)
	modified, _ = strconv.ParseInt(string(number.Value), 10, 64) // An invalid time counts as missing.
	return member.Value, modified, nil
}
