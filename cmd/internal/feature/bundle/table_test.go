package bundle

import (
	"bytes"
	"cmp"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

func TestTableKeepsItsRowsOnDisk(t *testing.T) {
	const rows, keys = 30_000, 20_000 // hundreds of keys share a chain
	dir := t.TempDir()
	table, want := NewTable(dir), map[string]string{}
	for i := range rows {
		key, value := strconv.Itoa(i%keys), strconv.Itoa(i)
		table.Put(key, []byte(value))
		want[key] = value
	}
	if cap(table.tail) > 2*maxTail {
		t.Errorf("%d of %d bytes are in memory", cap(table.tail), table.End())
	}

	for key, value := range want {
		if got, ok := table.Get(key); !ok || string(got) != value {
			t.Fatalf("Get(%s) = %s, %v, want %s", key, got, ok, value)
		}
	}
	table.Forget()
	if _, ok := table.Get("1"); ok {
		t.Error("Get finds a row after Forget")
	}

	i := 0
	for key, value := range table.Range(0, table.End()) {
		if key != strconv.Itoa(i%keys) || string(value) != strconv.Itoa(i) {
			t.Fatalf("row %d is %s: %s", i, key, value)
		}
		i++
	}

	table.Close()
	left, err := os.ReadDir(dir)
	if err := cmp.Or(err, table.Err()); err != nil || i != rows || len(left) > 0 {
		t.Errorf("%d rows, %v; files after Close: %v", i, err, left)
	}
}

func TestFaultOfTheIndexIsNotBlamedOnTheBundle(t *testing.T) {
	index, archive := NewIndex(filepath.Join(t.TempDir(), "absent")), sample(t)
	index.Put("large", make([]byte, maxTail))

	_, err := Read(t.Context(), bytes.NewReader(archive), int64(len(archive)), index)
	if err == nil || !strings.Contains(err.Error(), "--temp-dir") {
		t.Errorf("Read = %v, want the fault of the temporary file", err)
	}
}
