package doctor

import (
	"syscall"
)

// unfit names the remote and volatile file systems, by their number in statfs(2).
var unfit = map[uint32]string{0x6969: "NFS", 0xff534d42: "CIFS", 0xfe534d42: "SMB",
	0x01021997: "9p", 0x01021994: "tmpfs"}

// unfitFileSystem returns the type of the file system of dir if a node should not use it, else "".
func unfitFileSystem(dir string) string {
	var st syscall.Statfs_t
	if syscall.Statfs(dir, &st) != nil {
		return ""
	}
	return unfit[uint32(st.Type)]
}
