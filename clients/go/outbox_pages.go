// Checks of the pages of a bbolt file, before bbolt follows them. One wrong bit can make it loop until memory runs out, and its own
// Check runs in a goroutine, whose panic would end the program. The layout is that of bbolt's file format 2, in the byte order of the
// machine.

package meshstore

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"io"

	"go.etcd.io/bbolt"
)

const (
	metaPages = 2
	// A page begins with a header, whose first field is its ID. The elements follow:
	//
	//	of a branch   offset of the key (4 bytes) | size of the key (4) | ID of the child (8)
	//	of a leaf     flags (4) | offset of the key (4) | size of the key (4) | size of the value (4)
	pageHeaderBytes = 16
	elementBytes    = 16
)

// hasDamagedMetaPage checks the two meta pages at the start of a file. bbolt silently falls back to the previous commit if that of
// the latest is damaged, and has no call that tells so.
func hasDamagedMetaPage(head []byte) bool {
	const fieldsStart, checksumStart = 16, 72
	for _, page := range [][]byte{head, head[outboxPageBytes:]} {
		hash := fnv.New64a()
		hash.Write(page[fieldsStart:checksumStart])
		// The file has the byte order of its machine.
		stored := page[checksumStart:]
		if hash.Sum64() != binary.LittleEndian.Uint64(stored) && hash.Sum64() != binary.BigEndian.Uint64(stored) {
			return true
		}
	}
	return false
}

// pageTree has the elements of each branch and leaf that is in use; of a leaf, only the first.
type pageTree map[uint64][]pageElement

type pageElement struct {
	key string
	// child is 0 in a leaf.
	child uint64
}

// checkPages checks that each page in use belongs to exactly one bucket, at one place.
func checkPages(tx *bbolt.Tx, file io.ReaderAt) error {
	unclaimed, err := readPageTree(tx, file)
	if err != nil {
		return err
	}
	if err := unclaimed.claim(uint64(tx.Cursor().Bucket().Root())); err != nil {
		return err
	}
	for _, name := range [][]byte{recordsBucket, stateBucket} {
		// A small bucket is stored inside its parent, and has no root page.
		if bucket := tx.Bucket(name); bucket != nil && bucket.Root() != 0 {
			if err := unclaimed.claim(uint64(bucket.Root())); err != nil {
				return err
			}
		}
	}
	for id := range unclaimed {
		return invalidPage(id)
	}
	return nil
}

// claim removes a page and all below it. Each element of a branch must have the first key of its child.
func (t pageTree) claim(id uint64) error {
	elements, exists := t[id]
	if !exists {
		return invalidPage(id)
	}
	delete(t, id)
	for _, element := range elements {
		if element.child == 0 {
			continue
		}
		if below := t[element.child]; len(below) == 0 || below[0].key != element.key {
			return invalidPage(id)
		}
		if err := t.claim(element.child); err != nil {
			return err
		}
	}
	return nil
}

func readPageTree(tx *bbolt.Tx, file io.ReaderAt) (pageTree, error) {
	tree := pageTree{}
	pages := int(tx.Size() / outboxPageBytes)
	for id := metaPages; id < pages; id++ {
		page, err := tx.Page(id)
		if err != nil {
			return nil, err
		}
		if page.Type == "free" {
			continue
		}
		if !ownsOverflow(tx, page) {
			return nil, invalidPage(uint64(id))
		}
		elements, isValid := readElements(file, page)
		if !isValid {
			return nil, invalidPage(uint64(id))
		}
		if page.Type != "freelist" {
			tree[uint64(id)] = elements
		}
		id += page.OverflowCount
	}
	return tree, nil
}

// ownsOverflow checks that the further pages of a large page exist, and are not free.
func ownsOverflow(tx *bbolt.Tx, page *bbolt.PageInfo) bool {
	for i := 1; i <= page.OverflowCount; i++ {
		if next, _ := tx.Page(page.ID + i); next == nil || next.Type == "free" {
			return false
		}
	}
	return page.OverflowCount >= 0
}

// readElements returns false if the header of a page is invalid, or an element lies outside of it.
func readElements(file io.ReaderAt, page *bbolt.PageInfo) ([]pageElement, bool) {
	content := make([]byte, (1+page.OverflowCount)*outboxPageBytes)
	if _, err := file.ReadAt(content, int64(page.ID)*outboxPageBytes); err != nil {
		return nil, false
	}
	var order binary.ByteOrder = binary.LittleEndian
	if order.Uint64(content) != uint64(page.ID) {
		order = binary.BigEndian
	}
	isBranch := page.Type == "branch" && page.Count > 0
	switch {
	case order.Uint64(content) != uint64(page.ID):
		return nil, false
	case page.Type == "freelist":
		return nil, true
	case !isBranch && page.Type != "leaf", pageHeaderBytes+page.Count*elementBytes > len(content):
		return nil, false
	}
	var elements []pageElement
	for i := 0; i < page.Count; i++ {
		rest := content[pageHeaderBytes+i*elementBytes:]
		field := func(index int) int64 { return int64(order.Uint32(rest[4*index:])) }
		offset, keyBytes, valueBytes, child := field(1), field(2), field(3), uint64(0)
		if isBranch {
			offset, keyBytes, valueBytes, child = field(0), field(1), 0, order.Uint64(rest[8:])
		}
		if offset+keyBytes+valueBytes > int64(len(rest)) || isBranch && child < metaPages {
			return nil, false
		}
		if isBranch || i == 0 {
			elements = append(elements, pageElement{key: string(rest[offset : offset+keyBytes]), child: child})
		}
	}
	return elements, true
}

func invalidPage(id uint64) error { return fmt.Errorf("%w: page %d is invalid", errDamagedOutbox, id) }
