package sumdb

import (
	"bytes"
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/sumdb/tlog"
)

func TestFetchMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tiles := []tlog.Tile{{N: 0}, {N: 1}, {N: 2}, {N: 3}}
		data, start := [][]byte{nil, {9}, nil, nil}, time.Now()
		err := FetchMissing(t.Context(), tiles, data, 2, func(_ context.Context, tile tlog.Tile) ([]byte, error) {
			time.Sleep(time.Second)
			return []byte{byte(tile.N)}, nil
		})
		if err != nil || !bytes.Equal(bytes.Join(data, nil), []byte{0, 9, 2, 3}) || time.Since(start) != 2*time.Second {
			t.Errorf("got %v, %v after %v, want three fetches in two rounds", data, err, time.Since(start))
		}

		clear(data)
		err = FetchMissing(t.Context(), tiles, data, -1, func(ctx context.Context, tile tlog.Tile) ([]byte, error) {
			if tile.N == 3 {
				return nil, io.EOF
			}
			<-ctx.Done()
			return nil, ctx.Err()
		})
		if err != io.EOF {
			t.Errorf("got %v, want the first error", err)
		}
	})
}
