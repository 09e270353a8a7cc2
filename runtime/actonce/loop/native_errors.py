"""Judges the errors of PydanticAI's models."""

from pydantic_ai import exceptions as errors

from actonce.core.outage_errors import VERDICT, is_outage, outage_wait_s
from actonce.loop import notices
from actonce.loop.refusals import Refused, notice_for

OUTAGES = (
    errors.ModelConnectionError,
    errors.ModelRateLimitError,
    errors.ModelRequestTimeout,
    errors.ModelUnavailableError,
)


def as_refusal(error: Exception) -> Refused:
    """Judge an error. With a fallback, the turn waits unless all models refuse."""
    if isinstance(error, ExceptionGroup):
        return _as_refusal_of_all(error)
    if isinstance(error, errors.ModelQuotaExceededError):  # which may look like a rate limit
        return Refused(error, notices.NOT_SET_UP)
    notice = notice_for(error)
    if is_outage(error) or notice in (notices.TOO_LONG, notices.NOT_SET_UP):
        return Refused(error, notice)
    if isinstance(error, OUTAGES):  # without an HTTP status
        outage = ConnectionError(str(error))
        vars(outage)[VERDICT] = error.retry_after or 0.0
        return Refused(outage, None)
    if isinstance(error, errors.ModelContextWindowExceededError):
        return Refused(error, notices.TOO_LONG)
    if isinstance(error, errors.ModelAuthenticationError) and not isinstance(error, errors.ModelHTTPError):
        return Refused(error, notices.NOT_SET_UP)
    return Refused(error, notices.REFUSED if isinstance(error, errors.ModelRequestRejectedError) else notice)


def _as_refusal_of_all(group: ExceptionGroup[Exception]) -> Refused:
    refusals = list(map(as_refusal, group.exceptions))
    found = {refusal.notice for refusal in refusals if refusal.notice}
    curable = [refusal.error for refusal in refusals if refusal.notice is None]
    if not curable:
        return Refused(group, min(found, key=[notices.TOO_LONG, notices.REFUSED, notices.NOT_SET_UP].index))
    # One model is enough, so the turn waits only for the one that is back first.
    first_back = min(filter(is_outage, curable), key=lambda error: outage_wait_s(error) or 0.0, default=curable[0])
    is_by_some = notices.REFUSED in found or any(refusal.is_by_some for refusal in refusals)
    return Refused(first_back, None, is_by_some=is_by_some)


def as_model_error(name: str, error: Exception) -> errors.ModelAPIError | None:
    """Return a model's failure in a class that `fallback_on` knows, or None if the error is no failure of the model."""
    if isinstance(error, errors.ModelAPIError):
        return error
    converted: errors.ModelAPIError
    if isinstance(error, Refused) and error.notice == notices.NOT_SET_UP:
        converted = errors.ModelAuthenticationError(name, str(error))
    elif isinstance(error, Refused):
        converted = errors.ModelRequestRejectedError(name, str(error))
    elif is_outage(error) and not isinstance(error, ExceptionGroup):
        converted = errors.ModelConnectionError(name, str(error))
    else:
        return None
    converted.__cause__ = error
    return converted
