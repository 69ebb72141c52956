// SPDX-License-Identifier: Apache-2.0
pragma solidity ^0.8.20;

import {Dollar} from "./Dollar.sol";
import {PORTAL} from "./interfaces/IPortal.sol";
import {MOCK_PORTAL, MockPortal, MockPortalToken} from "./interfaces/MockPortal.sol";

interface Cheats {
    function etch(address target, bytes calldata code) external;
    function warp(uint256 time) external;
    function expectRevert(bytes calldata reason) external;
}

/// Its callback costs more than 5,000 gas in a transaction of its own, and less than 2,000 in that of the request.
contract Counter {
    uint256 steps;

    function ask(uint256 gas) external payable returns (bytes32) {
        steps++;
        return PORTAL.ask{value: msg.value}("rain", "", gas, msg.sender);
    }

    function handleOracleFulfillment(bytes32, bytes calldata, bytes calldata) external {
        steps++;
    }
}

contract LongName {
    string public name = unicode"円円円円円円円円円円円円円円円円円円円円円円";
}

/// Its callbacks need more than 40,000 gas. It accepts money only if told to, and that needs more than 2,300.
contract MockPortalTest {
    Cheats constant vm = Cheats(address(uint160(uint256(keccak256("hevm cheat code")))));
    address constant PAYEE = address(0xFA);

    bytes32 got;
    uint256 callbacks;
    uint256 received;

    receive() external payable {
        received += msg.value;
    }

    function handleOracleFulfillment(bytes32 id, bytes calldata answer, bytes calldata err) external {
        note(abi.encode(id, answer, err));
    }

    function handleMessage(uint256 chain, address sender, bytes calldata data) external {
        note(abi.encode(chain, sender, data));
    }

    function note(bytes memory call) private {
        require(msg.sender == address(PORTAL));
        (got, callbacks) = (keccak256(call), callbacks + 1);
    }

    function setUp() external {
        vm.etch(address(PORTAL), type(MockPortal).runtimeCode);
        MOCK_PORTAL.setCost(3);
    }

    function testARequestIsRecordedAndClosesOnce() external {
        bytes32 id = PORTAL.ask{value: 10}("rain", "x", 99_000, PAYEE);
        MockPortal.Call memory call = MOCK_PORTAL.recorded(id);
        require(MOCK_PORTAL.count() == 1 && MOCK_PORTAL.idAt(0) == id && call.sender == address(this));
        require(call.source == "rain" && call.data[0] == "x" && call.callbackGas == 99_000 && call.value == 10);
        require(PAYEE.balance == 7 && callbacks == 0);
        require(MOCK_PORTAL.fail(id, "down") && got == keccak256(abi.encode(id, "", "down")));
        vm.expectRevert("Portal: no such open request");
        MOCK_PORTAL.answer(id, "");
    }

    function testACallbackGetsOnlyItsGasAndCanBeRepeatedOnce() external {
        bytes32 id = PORTAL.ask{value: 3}("rain", "", 30_000, PAYEE);
        require(!MOCK_PORTAL.answer(id, "wet") && callbacks == 0);
        MOCK_PORTAL.retry(id);
        require(got == keccak256(abi.encode(id, "wet", "")));
        vm.expectRevert("MockPortal: no such failed callback");
        MOCK_PORTAL.retry(id);
    }

    function testACallbackPaysForStorageAsALaterTransaction() external {
        Counter counter = new Counter();
        require(!MOCK_PORTAL.answer(counter.ask{value: 3}(4_000), ""));
        require(MOCK_PORTAL.answer(counter.ask{value: 3}(8_000), ""));
    }

    function testMessagesRespectTheirGasAndNeedARecipient() external {
        require(!MOCK_PORTAL.message(2, PAYEE, address(this), "hi", 30_000));
        require(!MOCK_PORTAL.message(2, PAYEE, PAYEE, "hi"));
        require(MOCK_PORTAL.message(2, PAYEE, address(this), "hi") && got == keccak256(abi.encode(2, PAYEE, "hi")));
    }

    function testARefusedRefundWaitsForCollect() external {
        MockPortal.Call memory call = MOCK_PORTAL.recorded(PORTAL.send{value: 10}(2, PAYEE, "hi", 5));
        require(call.kind == MockPortal.Kind.Send && call.chain == 2 && call.to == PAYEE && received == 0);
        PORTAL.collect(address(this));
        require(received == 7 && MOCK_PORTAL.owed(address(this)) == 0);
    }

    function testChangeGoesToTheRefundAddressOrWaitsForCollectTo() external {
        PORTAL.send{value: PORTAL.quote(2, 2, block.basefee) + 1}(2, PAYEE, "hi", 5, PAYEE);
        require(PAYEE.balance == 1 && PORTAL.quoteAsk("rain", 5, block.basefee) == 3);
        PORTAL.send{value: 10}(2, PAYEE, "hi", 5);
        PORTAL.collectTo(PAYEE);
        require(PAYEE.balance == 8 && MOCK_PORTAL.owed(address(this)) == 0);
    }

    function testAResentAnswerWaitsForARepetition() external {
        MOCK_PORTAL.setChain(1);
        bytes32 id = PORTAL.ask{value: 10}("rain", "", 99_000, PAYEE);
        MOCK_PORTAL.answerResent(id, "wet");
        require(PAYEE.balance == 7 && callbacks == 0);
        MOCK_PORTAL.retry(id);
        require(got == keccak256(abi.encode(id, "wet", "")));
    }

    function testALongNameIsCutBetweenTwoCharacters() external {
        MOCK_PORTAL.setChain(1);
        address token = address(new LongName());
        MOCK_PORTAL.receiveToken(token, PAYEE, 1);
        require(bytes(MockPortalToken(PORTAL.localToken(token)).name()).length == 63);
    }

    function testAChildKeepsTheBudgetUntilTheRequestCloses() external {
        MOCK_PORTAL.setChain(1);
        bytes32 answered = PORTAL.ask{value: 10}("rain", "", 99_000, PAYEE);
        bytes32 id = PORTAL.ask{value: 100}("rain", "", 99_000, PAYEE);
        require(PAYEE.balance == 0 && MOCK_PORTAL.answer(answered, "") && PAYEE.balance == 7);
        vm.warp(block.timestamp + 2 days - 1);
        vm.expectRevert("Portal: too early to expire");
        PORTAL.expire(id);
        vm.warp(block.timestamp + 1);
        PORTAL.expire(id);
        require(PAYEE.balance == 107 && got == keccak256(abi.encode(id, "", "expired")));
    }

    function testTheLimitsHold() external {
        bytes32 id = PORTAL.ask{value: 3}("rain", new bytes(1_024), 1_500_000, PAYEE);
        PORTAL.send{value: 3}(1, PAYEE, new bytes(4_096), 1_500_000);
        vm.expectRevert("Portal: an answer has at most 1,024 bytes");
        MOCK_PORTAL.answer(id, new bytes(1_025));
        vm.expectRevert("Portal: an input has at most 1,024 bytes");
        PORTAL.ask{value: 3}("rain", new bytes(1_025), 0, PAYEE);
        vm.expectRevert("Portal: a callback gets at most 1,500,000 gas");
        PORTAL.ask{value: 3}("rain", "", 1_500_001, PAYEE);
        vm.expectRevert("Portal: the address is zero or Portal's");
        PORTAL.ask{value: 3}("rain", "", 0, address(0));
        vm.expectRevert("Portal: the budget is below the price");
        PORTAL.ask{value: 2}("rain", "", 0, PAYEE);
        vm.expectRevert("Portal: a message has at most 4,096 bytes");
        PORTAL.send{value: 3}(1, PAYEE, new bytes(4_097), 0);
        vm.expectRevert("Portal: the target is this chain");
        PORTAL.send{value: 3}(0, PAYEE, "", 0);
        MOCK_PORTAL.setChain(1);
        vm.expectRevert("Portal: the reward must be at least 1 wei");
        PORTAL.send(0, PAYEE, "", 0);
    }

    function testTheMainChainLocksAndReleasesTokens() external {
        Dollar dollar = new Dollar();
        dollar.approve(address(PORTAL), 9);
        bytes32 id = PORTAL.sendToken{value: 3}(1, address(dollar), PAYEE, 9);
        require(MOCK_PORTAL.recorded(id).amount == 9 && PORTAL.localToken(address(dollar)) == address(dollar));
        MOCK_PORTAL.receiveToken(address(dollar), PAYEE, 4);
        require(dollar.balanceOf(PAYEE) == 4 && dollar.balanceOf(address(PORTAL)) == 5);
    }

    function testAChildMintsAndBurnsOnlyItsOwnTokens() external {
        MOCK_PORTAL.setChain(1);
        address dollar = address(new Dollar());
        MockPortalToken local = MockPortalToken(PORTAL.localToken(dollar));
        MOCK_PORTAL.receiveToken(dollar, address(this), 4);
        MOCK_PORTAL.receiveToken(dollar, address(this), 5);
        PORTAL.sendToken{value: 1}(0, address(local), PAYEE, 2);
        require(local.balanceOf(address(this)) == 7 && local.totalSupply() == 7);
        require(local.decimals() == 6 && bytes32(bytes(local.symbol())) == "FUSD");
        require(bytes32(bytes(local.name())) == "Farm dollar");
        MOCK_PORTAL.receiveToken(PAYEE, address(this), 1);
        require(MockPortalToken(PORTAL.localToken(PAYEE)).decimals() == 18);
        vm.expectRevert("PortalToken: the recipient is zero or Portal; use sendToken");
        local.transfer(address(PORTAL), 1);
        vm.expectRevert("Portal: the token did not come from the main chain");
        PORTAL.sendToken{value: 1}(0, dollar, PAYEE, 2);
        vm.expectRevert("Portal: tokens leave a child only for the main chain");
        PORTAL.sendToken{value: 1}(2, address(local), PAYEE, 2);
    }
}
