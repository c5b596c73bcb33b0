package raftadapter

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// SealedLog adds a checksum to every entry, because neither bbolt nor raft has one. An entry with
// a flipped bit may still parse. The node would then apply different data than its peers, or send
// it to them.
//
// The checksum, called the seal, is prepended to the entry's Extensions field, which raft does not
// use. GetLog removes it again. Its format is:
//
//	byte    1
//	uint32  CRC-32C of: index (uint64), term (uint64), type (byte), length of the original
//	        extensions (uint64), original extensions, data
//
// Numbers are big endian. An entry with a missing or wrong seal is reported as damaged. bbolt
// panics on a damaged page, and each method turns that panic into an error.
type SealedLog struct {
	*raftboltdb.BoltStore
}

const (
	sealFormat = 1
	sealSize   = 1 + 4
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(l *raft.Log, extensions []byte) uint32 {
	var head [25]byte
	binary.BigEndian.PutUint64(head[0:], l.Index)
	binary.BigEndian.PutUint64(head[8:], l.Term)
	head[16] = byte(l.Type)
	binary.BigEndian.PutUint64(head[17:], uint64(len(extensions)))

	sum := crc32.Update(0, castagnoli, head[:])
	sum = crc32.Update(sum, castagnoli, extensions)
	return crc32.Update(sum, castagnoli, l.Data)
}

// unseal verifies and removes the checksum of a log entry. It also checks that the entry has the
// given index.
func unseal(l *raft.Log, index uint64) error {
	if len(l.Extensions) < sealSize || l.Extensions[0] != sealFormat {
		return fmt.Errorf("it has no checksum: %w", artifact.ErrDamaged)
	}
	rest := l.Extensions[sealSize:]
	if binary.BigEndian.Uint32(l.Extensions[1:]) != checksum(l, rest) {
		return fmt.Errorf("its checksum is wrong: %w", artifact.ErrDamaged)
	}
	if l.Index != index {
		return fmt.Errorf("it is entry %d: %w", l.Index, artifact.ErrDamaged)
	}

	l.Extensions = rest
	if len(rest) == 0 {
		l.Extensions = nil
	}
	return nil
}

func (s *SealedLog) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs adds a checksum to each entry and writes it. It works on copies, because raft owns the
// originals.
func (s *SealedLog) StoreLogs(logs []*raft.Log) error {
	sealed := make([]raft.Log, len(logs))
	out := make([]*raft.Log, len(logs))
	for i, l := range logs {
		seal := make([]byte, sealSize, sealSize+len(l.Extensions))
		seal[0] = sealFormat
		binary.BigEndian.PutUint32(seal[1:], checksum(l, l.Extensions))
		sealed[i] = *l
		sealed[i].Extensions = append(seal, l.Extensions...)
		out[i] = &sealed[i]
	}

	return CatchPanic(func() error { return s.BoltStore.StoreLogs(out) })
}

// GetLog implements raft.LogStore. An error is [raft.ErrLogNotFound] or matches
// [artifact.ErrDamaged].
func (s *SealedLog) GetLog(index uint64, l *raft.Log) error {
	var read raft.Log
	err := CatchPanic(func() error { return s.BoltStore.GetLog(index, &read) })
	switch {
	case err == nil:
		err = unseal(&read, index)
	case errors.Is(err, raft.ErrLogNotFound):
		return err
	case !errors.Is(err, artifact.ErrDamaged):
		err = fmt.Errorf("%v: %w", err, artifact.ErrDamaged)
	}
	if err != nil {
		return fmt.Errorf("raft log: entry %d: %w", index, err)
	}

	*l = read
	return nil
}

// CheckReadable verifies the entries that raft reads at startup: the last entry, and all entries
// that have not been applied yet. first and last are the indexes of the log's ends.
func (s *SealedLog) CheckReadable(first, last, applied uint64) error {
	var l raft.Log
	start := max(first, min(applied+1, last)) // 0 if the log is empty
	for index := start; index > 0 && index <= last; index++ {
		if err := s.GetLog(index, &l); errors.Is(err, artifact.ErrDamaged) {
			return err
		}
	}
	return nil
}

func (s *SealedLog) DeleteRange(min, max uint64) error {
	return CatchPanic(func() error { return s.BoltStore.DeleteRange(min, max) })
}

func (s *SealedLog) Set(k, v []byte) error {
	return CatchPanic(func() error { return s.BoltStore.Set(k, v) })
}

func (s *SealedLog) SetUint64(k []byte, v uint64) error {
	return s.Set(k, binary.BigEndian.AppendUint64(nil, v))
}

func (s *SealedLog) Get(k []byte) ([]byte, error) {
	return CatchPanicValue(func() ([]byte, error) { return s.BoltStore.Get(k) })
}

func (s *SealedLog) GetUint64(k []byte) (uint64, error) {
	return CatchPanicValue(func() (uint64, error) { return s.BoltStore.GetUint64(k) })
}

func (s *SealedLog) FirstIndex() (uint64, error) { return CatchPanicValue(s.BoltStore.FirstIndex) }
func (s *SealedLog) LastIndex() (uint64, error)  { return CatchPanicValue(s.BoltStore.LastIndex) }

// CatchPanic calls f and converts any panic into an error. That includes runtime errors, which
// bbolt and raft can run into when they read a damaged log.
func CatchPanic(f func() error) error {
	const includeRuntimeErrors = true
	return catalog.Safely(includeRuntimeErrors, f)
}

// CatchPanicValue is like [CatchPanic], for a function that returns a value.
func CatchPanicValue[T any](f func() (T, error)) (v T, err error) {
	err = CatchPanic(func() (err error) {
		v, err = f()
		return err
	})
	return v, err
}
