package raftadapter

import (
	"bytes"
	"encoding/binary"
	"errors"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"modmirror/mirror/artifact"
)

func openSealed(path string) (*SealedLog, error) {
	store, err := raftboltdb.NewBoltStore(path)
	return &SealedLog{store}, err
}

func bigEndian(index int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(index)) }

// Any flipped bit in an entry is reported as damage. The exception is AppendedAt, which only
// raft's metrics use.
func TestSealedLog(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "raft.db")
	s, err := openSealed(path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { s.Close() }()
	want := []*raft.Log{
		{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: []byte("members")},
		{Index: 2, Term: 1, Type: raft.LogNoop},
		{Index: 3, Term: 2, Type: raft.LogCommand, Data: []byte("command"), Extensions: []byte("of raft")},
	}
	if err := s.StoreLogs(want); err != nil {
		t.Fatal(err)
	}
	if string(want[2].Extensions) != "of raft" {
		t.Errorf("what was stored is changed: %+v", want[2])
	}
	for _, l := range want {
		var got raft.Log
		if err := s.GetLog(l.Index, &got); err != nil || got.Index != l.Index || got.Term != l.Term || got.Type != l.Type || !bytes.Equal(got.Data, l.Data) || !bytes.Equal(got.Extensions, l.Extensions) {
			t.Errorf("GetLog(%d) = %+v, %v, want %+v", l.Index, got, err, l)
		}
	}
	if err := s.GetLog(4, new(raft.Log)); err != raft.ErrLogNotFound {
		t.Errorf("GetLog(4) = %v", err)
	}
	s.Close()
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	var row []byte
	if err := db.View(func(tx *bbolt.Tx) error {
		row = bytes.Clone(tx.Bucket([]byte("logs")).Get(bigEndian(3)))
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	for at := range row {
		for bit := range 8 {
			turned := bytes.Clone(row)
			turned[at] ^= 1 << bit
			if err := db.Update(func(tx *bbolt.Tx) error {
				return tx.Bucket([]byte("logs")).Put(bigEndian(10+8*at+bit), turned)
			}); err != nil {
				t.Fatal(err)
			}
		}
	}
	db.Close()
	if s, err = openSealed(path); err != nil {
		t.Fatal(err)
	}
	unseen := 0
	for i := range 8 * len(row) {
		var got raft.Log
		err := s.BoltStore.GetLog(uint64(10+i), &got)
		if err == nil {
			err = unseal(&got, 3)
		}
		got.AppendedAt = time.Time{}
		if err == nil && !reflect.DeepEqual(&got, want[2]) {
			t.Errorf("bit %d of byte %d: %+v", i%8, i/8, got)
		} else if err == nil {
			unseen++
		}
	}
	if unseen > 8*40 { // allowed: the bits of the field names and of the time
		t.Errorf("%d of %d bits turn unseen", unseen, 8*len(row))
	}
	if err := s.BoltStore.StoreLog(&raft.Log{Index: 5}); err != nil {
		t.Fatal(err)
	}
	if err := s.GetLog(5, new(raft.Log)); !errors.Is(err, artifact.ErrDamaged) || !strings.Contains(err.Error(), "entry 5: it has no checksum") {
		t.Errorf("GetLog of an entry without a seal: %v", err)
	}
}
