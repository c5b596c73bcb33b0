package catalog

import (
	"context"
	"errors"
	"io/fs"
	"time"
)

// Repeat applies commands to the restored catalog at path, before [Refound]. They repeat changes
// that the backup lacks. A policy among them gets policyTime, so that no earlier policy in a bucket
// looks newer.
func Repeat(path string, commands []Command, now, policyTime time.Time) error {
	if len(commands) == 0 {
		return nil
	}

	return updateRestored(path, func(tx Tx) error {
		clock, err := tx.clock()
		if err == nil && policyTime.UnixMicro() > clock {
			err = tx.setClock(policyTime.UnixMicro())
		}
		if err := errors.Join(err, tx.skipAuditNumbers(now)); err != nil {
			return err
		}
		return tx.repeat(commands)
	})
}

func (tx Tx) repeat(commands []Command) error {
	for _, command := range commands {
		result, err := tx.apply(command)
		if err != nil {
			return err
		}
		if result.Err != nil && !IsMoot(result.Err) {
			return result.Err
		}
	}
	return nil
}

// RevokedTokens returns the hash and the expiry of each revoked or rotated secret. After an error, it
// also returns those that are readable.
func (c *Reader) RevokedTokens(ctx context.Context) (all []Token, err error) {
	var damage error
	err = c.Read(ctx, func(tx Tx) error {
		return tx.eachRow(bucketRevoked, func(key, value []byte) error {
			t, err := parseRevoked(key, value)
			if err != nil {
				damage = err
			} else {
				all = append(all, t)
			}
			return nil
		})
	})
	return all, errors.Join(err, damage)
}

// AddRevoked adds the result of [Reader.RevokedTokens] to the restored catalog at path. It ends no
// token there, but a later restore of a backup that has such a token learns of its revocation.
func AddRevoked(path string, secrets []Token) error {
	if len(secrets) == 0 {
		return nil
	}
	return updateRestored(path, func(tx Tx) error { return tx.markRevoked(secrets...) })
}

// updateRestored changes the restored catalog at path, at the feature level of the new cluster.
func updateRestored(path string, change func(Tx) error) error {
	return updateFile(path, func(tx Tx) error {
		if err := tx.setSuccessorLevel(); err != nil {
			return err
		}
		return change(tx)
	})
}

// updateFile opens the catalog at path, changes it in one transaction, and closes it.
func updateFile(path string, change func(Tx) error) error {
	c := New(path, nil)
	if err := c.Open(openReadWrite); err != nil {
		return err
	}
	return errors.Join(c.Update(change), c.Close())
}

// IsMoot reports whether a repeated command was refused only because it has nothing to change, such
// as the revocation of a token that has ended with its parent.
func IsMoot(refusal error) bool { return errors.Is(refusal, fs.ErrNotExist) }
