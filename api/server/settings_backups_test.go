package server

import "testing"

func TestBackupURLIsNotADirectory(t *testing.T) {
	for _, to := range []string{"gs://acme/db", "https://s3.example.com/acme", "S3://acme", "s3:/acme", "file:///mnt"} {
		if _, err := (&BackupConfig{To: to}).schedule(); err == nil {
			t.Errorf("backup-to %s was accepted", to)
		}
	}
}
