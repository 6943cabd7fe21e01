package storage

import (
	"errors"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// Jobs returns the jobs of an application, in unspecified order. The management application
// can have too many to hold in memory; use [EachJob] for it.
func Jobs(v *View, app entity.AppID) (list []entity.Job, err error) {
	err = EachJob(v, app, func(job entity.Job) { list = append(list, job) })
	return list, err
}

// EachJob calls visit for each job of an application. It seeks past their files and errors, which
// [tables.Values] would have to scan.
func EachJob(v *View, app entity.AppID, visit func(entity.Job)) (err error) {
	jobs := tables.Jobs.In(app)
	it, err := v.Scan(jobs.Range(v.Partition()))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.SeekGE(keys.Successor(it.Key())) {
		if other := tables.Find(it.Key()); other != nil && other != jobs.Schema {
			continue
		}
		_, job, err := tables.Decode(jobs, it.Key(), it.Value())
		if err != nil {
			return err
		}
		visit(job)
	}
	return it.Err()
}

// JobFiles returns up to limit files of a job, starting at the given file number.
func JobFiles(v *View, app entity.AppID, job entity.ID, from uint32, limit int) (list []entity.JobFile, err error) {
	for n := from; len(list) < limit; n++ {
		f, ok, err := tables.JobFiles.In(app).Of(job).Get(v, n)
		if err != nil {
			return list, err
		}
		if !ok {
			break
		}
		list = append(list, f)
	}
	return list, nil
}
