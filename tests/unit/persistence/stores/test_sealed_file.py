"""A sealed file whose key can be replaced, whatever interrupts that."""

from itertools import count

import pytest

from keystead.errors import SealError, UnknownSealingKey
from keystead.persistence.stores.sealed_file import SealedFile, list_key_file_names, unseal_file
from keystead.primitives.labels import DomainSeparationLabel
from tests.simulators.simulated_host import MemoryDisk, PowerCut, SeededRandomness

NAME = "users"
BEFORE, AFTER = b"ada, ben", b"ada"


def open_file_on_disk(disk, seed=1, *, keyed=True):
    """Return the file as a process opens it at its start."""
    return SealedFile(disk, NAME, DomainSeparationLabel.CREDENTIALS, SeededRandomness(seed, "file"), keyed=keyed)


def make_disk(content, *, keyed=True):
    """Return a disk with this content."""
    disk = MemoryDisk(SeededRandomness(0, "disk"))
    open_file_on_disk(disk, keyed=keyed).save(content)
    return disk


def read_keys_from_disk(disk):
    """Return the keys that somebody who reads the disk finds."""
    return {content for name in list_key_file_names(NAME) if (content := disk.read(name))}


@pytest.mark.parametrize("keyed", [True, False], ids=["format 3", "format 1"])
def test_a_replaced_key_is_gone_and_opens_nothing(keyed):
    """Time after time; the generation increases."""
    disk = make_disk(BEFORE, keyed=keyed)
    file = open_file_on_disk(disk, 2)
    former = set()
    for generation in range(2, 6):
        copy = disk.snapshot()
        former |= read_keys_from_disk(disk)
        file.save_under_new_key(AFTER)
        assert len(read_keys_from_disk(disk)) == 1
        assert not read_keys_from_disk(disk) & former
        assert open_file_on_disk(disk).read() == AFTER
        assert file.parse_generation_number(file.ciphertext) == (generation if keyed else generation - 1)
        stolen = MemoryDisk(SeededRandomness(0, "thief"))
        for name, content in copy.items():
            stolen.write(name, content)
        with pytest.raises(UnknownSealingKey):
            open_file_on_disk(stolen).unseal(file.ciphertext)


@pytest.mark.parametrize("keyed", [True, False], ids=["format 3", "format 1"])
def test_an_interrupted_replacement_leaves_a_file_that_opens(keyed):
    """With the power cut at each write: what is there is from before or after, and the next change leaves one key."""
    for cut in count(1):
        disk = make_disk(BEFORE, keyed=keyed)
        disk.cut_power_at(cut)
        try:
            open_file_on_disk(disk, 2).save_under_new_key(AFTER)
        except PowerCut:
            pass
        else:
            break
        again = open_file_on_disk(disk, 3)
        assert again.read() in (BEFORE, AFTER)
        again.destroy_old_key()
        assert len(read_keys_from_disk(disk)) == 1
        assert open_file_on_disk(disk).read() in (BEFORE, AFTER)
        again.save_under_new_key(AFTER)
        assert open_file_on_disk(disk).read() == AFTER
    assert cut == 4  # key, file, former key


def test_a_file_that_was_published_alone_opens_after_a_kill():
    """The database had it, and this host not yet: its key is already here."""
    disk = make_disk(BEFORE)
    file, published = open_file_on_disk(disk, 2), []

    def publish(sealed, _generation):
        published.append(sealed)
        raise PowerCut

    file.publish = publish
    with pytest.raises(PowerCut):
        file.save_under_new_key(AFTER)
    again = open_file_on_disk(disk, 3)
    assert again.read() == BEFORE
    again.replace_with_copy_from_peer(published[0])
    assert open_file_on_disk(disk).read() == AFTER
    assert len(read_keys_from_disk(disk)) == 1


def test_a_file_from_another_host_comes_with_its_key():
    """Interrupted at each write, this host has the former content or the new one. A wrong key changes nothing."""
    other = make_disk(AFTER)
    open_file_on_disk(other, 5).save_under_new_key(AFTER)
    theirs = open_file_on_disk(other)
    for cut in count(1):
        disk = make_disk(BEFORE)
        disk.cut_power_at(cut)
        try:
            open_file_on_disk(disk, 2).replace_with_copy_from_peer(theirs.ciphertext, theirs.key)
        except PowerCut:
            assert open_file_on_disk(disk).read() in (BEFORE, AFTER)
        else:
            break
    assert open_file_on_disk(disk).read() == AFTER
    unchanged = disk.snapshot()
    with pytest.raises(SealError):
        open_file_on_disk(disk).replace_with_copy_from_peer(theirs.ciphertext, open_file_on_disk(make_disk(BEFORE)).key)
    assert disk.snapshot() == unchanged


def test_a_running_service_reads_a_file_under_a_new_key():
    """A command has replaced it, twice."""
    disk = make_disk(BEFORE)
    service, command = open_file_on_disk(disk), open_file_on_disk(disk, 2)
    assert service.read() == BEFORE
    for _ in range(2):
        command.save_under_new_key(AFTER)
        assert service.changed
        assert service.read() == AFTER
    service.save(BEFORE)
    assert command.read() == BEFORE


def test_existing_files_keep_the_format_that_earlier_versions_read():
    """Until their key is replaced."""
    disk = make_disk(BEFORE, keyed=False)
    assert disk.read(f"{NAME}.sealed")[:1] == b"\x01"
    open_file_on_disk(disk).save(AFTER)
    assert disk.read(f"{NAME}.sealed")[:1] == b"\x01"
    assert (
        unseal_file(disk.read(f"{NAME}.sealed"), open_file_on_disk(disk).key, DomainSeparationLabel.CREDENTIALS)
        == AFTER
    )
    open_file_on_disk(disk).save_under_new_key(AFTER)
    assert disk.read(f"{NAME}.sealed")[:1] == b"\x03"


def test_a_file_that_is_replaced_while_it_is_read_opens():
    """A command without the lock reads the old file, whose key is gone a moment later."""
    disk = make_disk(BEFORE)
    reader, writer = open_file_on_disk(disk), open_file_on_disk(disk, 2)
    writer.save_under_new_key(BEFORE)
    read = disk.read

    def overtaken(name):
        found = read(name)
        if name == f"{NAME}.sealed":
            disk.read = read
            writer.save_under_new_key(AFTER)
        return found

    disk.read = overtaken
    assert reader.read() == AFTER
