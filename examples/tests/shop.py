"""Calls the actors of the example `shop` through the client that `.ci/openapi-client` generates."""

import os
import unittest

from actors_client import AuthenticatedClient, models as m
from actors_client.api.cart import cart_add, cart_clear, cart_lines, cart_order
from actors_client.api.printer import printer_invert, printer_label
from actors_client.types import UNSET

URL = os.environ["CLINCH_ENDPOINT"]
CLIENT = AuthenticatedClient(URL, token=os.environ["CLINCH_TOKEN"])
LIMIT = 2**64 - 2


def call(action, *key, **more):
    return action.sync(client=CLIENT, rvt_key_part=list(key), **more)


def add(*key, cents=1, **more):
    body = m.CartAddArguments(item=m.ItemInput(name="tea", cents=cents), actor_input=LIMIT)
    return call(cart_add, *key, body=body, **more)


class GeneratedClient(unittest.TestCase):
    def test_integers_are_exact_in_input_arguments_results_and_errors(self):
        self.assertEqual(add("wide", cents=LIMIT).output, LIMIT)
        error = add("wide")
        self.assertIsInstance(error, m.CartErrorOverLimit)
        self.assertEqual(error.metadata.limit, LIMIT)

    def test_options_maps_and_empty_results_arrive(self):
        add("lines")
        item = m.ItemInput(name="hat", cents=2, size=m.Size.LARGE)
        call(cart_add, "lines", body=m.CartAddArguments(item=item, line=7))
        lines = call(cart_lines, "lines").output
        self.assertEqual((lines["1"].size, lines["7"].size), (None, m.Size.LARGE))
        self.assertIsNone(call(cart_clear, "lines").output)
        self.assertEqual(call(cart_lines, "lines").output.to_dict(), {})

    def test_enums_keep_their_variants(self):
        add("order")
        post = m.DeliveryPost(by="post", street="Main Street")
        split = m.DeliverySplit(by="split", parts=[m.DeliveryPickup(by="pickup"), post])
        for payment in [*m.PaymentType0, m.PaymentVoucher(voucher="x")]:
            order = call(cart_order, "order", body=m.CartOrderArguments(delivery=split, payment=payment)).output
            self.assertIsInstance(order, m.OrderSplit)
            self.assertEqual((order.total, order.parts, order.payment), (1, split.parts, payment))

    def test_errors_without_fields_and_of_the_gateway_have_classes(self):
        body = m.CartOrderArguments(delivery=m.DeliveryPickup(by="pickup"), payment=m.PaymentType0.CASH, actor_input=5)
        self.assertIsInstance(call(cart_order, "empty", body=body), m.CartErrorEmpty)
        unfit = add("unfit", cents=-1)
        self.assertIsInstance(unfit, m.CallError)
        self.assertEqual(unfit.code, "invalid_request")
        self.assertEqual(call(cart_lines, "missing", rvt_method="get", rvt_runner=UNSET).code, "not_found")

    def test_texts_stay_as_they_are(self):
        for words in [["$BigInt", "1"], ["$$5", "ü"], ["a"], ["a", "b", "c"]]:
            label = call(printer_label, "p", body=m.PrinterLabelArguments(first=words[0], more=words[1:]))
            self.assertEqual(label.output, [words, max(len(word.encode()) for word in words)])

    def test_bytes_are_lists(self):
        self.assertEqual(call(printer_invert, "p", body=m.PrinterInvertArguments(pixels=[0, 255])).output, [255, 0])

    def test_each_key_has_its_own_actor(self):
        keys = [["a,b"], ["a", "b"], ["a\\,b"], ["a/b &+ü"], [""], ["\\0"], []]
        for total in [1, 2]:
            self.assertEqual([add(*key).output for key in keys], [total] * len(keys))

    def test_idempotency_key_repeats_the_answer(self):
        self.assertEqual([add("once", idempotency_key=key).output for key in "aab"], [1, 1, 2])
        self.assertEqual(add("once", cents=2, idempotency_key="a").code, "key_reused")

    def test_wrong_token_is_refused(self):
        stranger = AuthenticatedClient(URL, token="wrong")
        self.assertEqual(cart_lines.sync(client=stranger, rvt_key_part=["a"]).code, "invalid_token")


if __name__ == "__main__":
    unittest.main()
