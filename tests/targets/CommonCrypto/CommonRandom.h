// What the allocator needs of this header of Apple's SDK, which Zig does not have.
int CCRandomGenerateBytes(void *bytes, unsigned long count);
