package catalog

import (
	"errors"
	"time"
)

// KeptHead is a tree head that a restore takes over from the data that it replaces.
type KeptHead struct {
	HeadCommand
	Committed time.Time // when the replaced catalog got it; zero if unknown
}

// HeadToKeep returns the newest tree head of the checksum database db, without a consistency proof.
func (tx Tx) HeadToKeep(db string) (KeptHead, error) {
	head, _, err := tx.checksums().newestHead(db)
	command := HeadCommand{Database: db, Note: append([]byte(nil), head.note...)}
	return KeptHead{HeadCommand: command, Committed: head.commitTime()}, err
}

// AddHead adds a tree head to the restored catalog at path, before [Refound]. It checks the head's
// signature and proof as a running node does.
func AddHead(path string, head KeptHead) error {
	return updateFile(path, func(tx Tx) error {
		// With the backup's clock, the later records would look older than they are, and could pass
		// a cooldown too early.
		now, err := tx.clock()
		if committed := head.Committed.UnixMicro(); err == nil && tx.Level() >= privateLevel && committed > now {
			err = tx.setClock(committed)
		}
		if err != nil {
			return err
		}

		result, err := tx.checksums().applyHead(head.HeadCommand)
		return errors.Join(err, result.Err)
	})
}
