package service

import (
	"testing"

	"coffer/backup/loss"
	"coffer/backup/snapshot"
)

func TestOnlyRansomwareGetsReminders(t *testing.T) {
	deletion := lossProblem(loss.Notice{Loss: snapshot.Loss{Files: 50}, Source: "~"})
	ransomware := lossProblem(loss.Notice{Loss: snapshot.Loss{Files: 50, Garbled: true}, Source: "~"})
	if !deletion.Once || ransomware.Once || deletion.ID == ransomware.ID {
		t.Errorf("the problems are %+v and %+v", deletion, ransomware)
	}
}
