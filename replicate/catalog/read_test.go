package catalog

import (
	"context"
	"errors"
	"fmt"
	"testing"
)

// Versions stops reading when its context ends.
func TestVersionsEndWithContext(t *testing.T) {
	t.Parallel()
	c := newMachine(t).catalog
	if err := c.Update(func(s Tx) error {
		for i := range 2 * rowsPerPage {
			if err := s.bucket(bucketManifests).Put(fmt.Appendf(nil, "example.com/m@v1.0.%d", i), []byte{0}); err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if all, err := c.Versions(t.Context(), "example.com/m"); err != nil || len(all) != 2*rowsPerPage {
		t.Errorf("%d versions, %v", len(all), err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if all, err := c.Versions(&leaving{ctx, cancel}, "example.com/m"); !errors.Is(err, context.Canceled) || len(all) > rowsPerPage {
		t.Errorf("for somebody who leaves: %d versions, %v", len(all), err)
	}
}

// leaving is a context that ends after the first call of Err.
type leaving struct {
	context.Context
	end context.CancelFunc
}

func (l *leaving) Err() error {
	defer l.end()
	return l.Context.Err()
}
