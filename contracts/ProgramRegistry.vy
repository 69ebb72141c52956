# pragma version 0.4.3
# pragma evm-version prague
# pragma optimize gas
"""
@title ProgramRegistry
@license Apache-2.0
@notice Stores each program's developer and its royalty per fuel.
@dev The first account that publishes a program id becomes its developer. The registry never sees the module,
     and any holder of a module can compute its id, so publish a program before sharing it. This contract owns
     the pinned programs from genesis on, so they earn no royalties.
"""

event Published:
    program_id: indexed(bytes32)
    developer: indexed(address)
    royalty: uint256
    metadata: Bytes[1024]

event RoyaltyChanged:
    program_id: indexed(bytes32)
    royalty: uint256

WEI_MAX: constant(uint256) = 2**96 - 1
LOW_160: constant(uint256) = 2**160 - 1

# royalty (96 bits) | developer (160)
_programs: HashMap[bytes32, uint256]

@external
def publish(program_id: bytes32, royalty: uint256, metadata: Bytes[1024]):
    """
    @notice Register the sender permanently as a program's developer.
    @param program_id Hash that identifies the module.
    @param royalty Royalty in wei per fuel, below 2^96.
    @param metadata Human-readable description. It is logged but not stored.
    """
    assert self._programs[program_id] == 0, "ProgramRegistry: published already, or pinned"
    self._write(program_id, royalty)
    log Published(program_id=program_id, developer=msg.sender, royalty=royalty, metadata=metadata)

@external
def set_royalty(program_id: bytes32, royalty: uint256):
    """
    @notice Set the royalty for jobs opened from now on.
    """
    developer: uint256 = self._programs[program_id] & LOW_160
    assert developer == convert(msg.sender, uint256), "ProgramRegistry: only the developer may"
    self._write(program_id, royalty)
    log RoyaltyChanged(program_id=program_id, royalty=royalty)

@external
@view
def program(program_id: bytes32) -> (address, uint256):
    """
    @notice A program's developer and its royalty in wei per fuel. The developer is the zero address for an
            unpublished program, and this contract for a pinned one.
    """
    word: uint256 = self._programs[program_id]
    return convert(word & LOW_160, address), word >> 160

@internal
def _write(program_id: bytes32, royalty: uint256):
    assert royalty <= WEI_MAX, "ProgramRegistry: a royalty has 96 bits"
    self._programs[program_id] = (royalty << 160) | convert(msg.sender, uint256)
