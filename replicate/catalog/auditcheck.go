package catalog

import (
	"bytes"
	"cmp"
)

// checkAuditRow checks an entry of the audit log, and that each kind of search finds it.
func (k *checker) checkAuditRow(key, _ []byte) error {
	s := auditLog{k.tx.rows}
	a, err := s.entry(numberInKey(key))
	if err := cmp.Or(err, a.Check()); err != nil || len(key) != 8 {
		return k.report("row %x of the audit log is malformed (%v)", key, err)
	}

	// A damaged row reads as zeros here, and checkAuditIndexRow reports its error.
	earliest, latest, _ := s.pair(spanKey(a.Number))
	_, last, _ := s.pair(countKey(a.Action))
	isIndexed := earliest <= a.Time.UnixNano() && a.Time.UnixNano() <= latest && a.Number <= last
	for _, key := range a.indexKeys() {
		isIndexed = isIndexed && s.get(bucketAuditIndex, key) != nil
	}
	if !isIndexed {
		return k.report("entry %d of the audit log is missing from its index", a.Number)
	}
	return nil
}

func (k *checker) checkAuditIndexRow(key, value []byte) error {
	if key[0] == indexByAction || key[0] == indexByTime {
		if k.tx.get(bucketAudit, bigEndian(numberInKey(key))) == nil || !bytes.Equal(value, []byte{rowFormat}) {
			return k.report("row %q of the audit log's index is malformed, or its entry is missing", key)
		}
		return nil
	}

	count, last, err := parsePair(key, value)
	if err != nil {
		return k.report("%w", err)
	}
	if key[0] == indexCount {
		return k.checkAuditCount(ActionCount{Action: string(key[1:]), Stored: count, Last: last})
	}
	return nil
}

func (k *checker) checkAuditCount(c ActionCount) error {
	if last, _, err := (auditLog{k.tx.rows}).ends(); err != nil || last < c.Last {
		return k.report("the audit log ends at entry %d, but has entry %d (%v)", last, c.Last, err)
	}

	var stored int64
	for range withPrefix(k.tx.bucket(bucketAuditIndex), actionPrefix("", c.Action)) {
		stored++
	}
	if stored != c.Stored {
		return k.report("the audit log counts %d entries of %q, and holds %d", c.Stored, c.Action, stored)
	}
	return nil
}
